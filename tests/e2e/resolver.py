"""Gives a server the host names of resolver.c."""

import os
import shutil
import subprocess

import pytest


def resolver_env(directory):
    """Builds resolver.c in `directory`, and returns the environment variables that load it."""
    compiler = shutil.which("cc") or shutil.which("gcc")
    if compiler is None:
        pytest.skip("no C compiler")
    source, path = os.path.join(os.path.dirname(__file__), "resolver.c"), str(directory / "resolver.so")
    subprocess.run([compiler, "-shared", "-fPIC", "-o", path, source, "-ldl"], check=True)
    return {"LD_PRELOAD": path, "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"}
