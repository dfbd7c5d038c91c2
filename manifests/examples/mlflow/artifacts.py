"""Logs a model with MLflow, or downloads the one at the given URI. Both print the URI and the weights' SHA-256."""

import hashlib
import os
import sys
import tempfile
from pathlib import Path

import mlflow

# Without a tracking server, the run is recorded in a temporary directory. MLflow refuses that by default.
os.environ.setdefault("MLFLOW_ALLOW_FILE_STORE", "true")

with tempfile.TemporaryDirectory() as directory:
    mlflow.set_tracking_uri(os.environ.get("MLFLOW_TRACKING_URI", f"{directory}/runs"))
    if len(sys.argv) > 1:
        uri = sys.argv[1]
        weights = Path(mlflow.artifacts.download_artifacts(uri, dst_path=directory), "weights.bin")
    else:
        weights = Path(directory, "weights.bin")
        weights.write_bytes(os.urandom(9 << 20))
        if not mlflow.get_experiment_by_name("example"):
            mlflow.create_experiment("example", f"s3://{os.environ['BUCKET_NAME']}/example")
        mlflow.set_experiment("example")
        with mlflow.start_run():
            mlflow.log_artifact(str(weights), "model")
            mlflow.log_dict({"layers": 3}, "model/config.json")
            uri = mlflow.get_artifact_uri("model")
    print(uri, hashlib.sha256(weights.read_bytes()).hexdigest())
