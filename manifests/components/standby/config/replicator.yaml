kubernetes: {secrets: watched, site_file: site.yaml}
refs_dir: /refs
join_token_file: /refs/secrets/isthmus-join/token
journal: /var/lib/isthmus/journal.sqlite
journal_in_store: true
admin_socket: /run/isthmus/admin.sock
peer_listen: "[::]:8443"
admin_listen: "[::]:9090"
