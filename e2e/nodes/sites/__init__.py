"""Runs a whole site on four machines, with a peer, through failures and restarts."""
