"""An address that the host gets only after the server has started. tests/package tests the same under a real systemd."""

import socket

import pytest

from harness import free_port, preload, wait_until


@pytest.fixture
def late(tmp_path):
    """Returns the environment of a host without 127.0.0.2, and a function that adds the address."""
    return {**preload("late_address", tmp_path), "LATE_ADDRESS": str(tmp_path / "up")}, (tmp_path / "up").touch


def accepts(port):
    with socket.socket() as s:
        return s.connect_ex(("127.0.0.2", port)) == 0


@pytest.mark.parametrize("appears", [True, False])
def test_under_systemd_the_server_waits_a_while_for_its_address(start, late, tmp_path, appears):
    env, add_address = late
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(30)
        s = start(["--bind", "127.0.0.1", "127.0.0.2", "--supervised", "systemd"], wait=False,
                  env={**env, "NOTIFY_SOCKET": str(tmp_path / "notify")})
        s.may_die = not appears
        assert b"loading" in systemd.recv(999)
        assert b"Waiting for the bind address 127.0.0.2" in systemd.recv(999)
        if appears:
            add_address()
            wait_until(lambda: b"READY=1" in systemd.recv(999))
            assert accepts(s.port)
        else:
            assert s.process.wait(30) == 1 and "Cannot assign requested address" in s.log()


@pytest.mark.parametrize("typo", ["127.0.0.1,127.0.0.2", "127.0.0.1:6379", "127.0.0.1/8", "#"])
def test_the_server_does_not_wait_for_what_cannot_be_an_address(start, tmp_path, typo):
    """With a wait, systemd would restart the service forever instead of reporting that it has failed."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        s = start(["--bind", typo, "--supervised", "systemd"], wait=False, env={"NOTIFY_SOCKET": str(tmp_path / "notify")})
        s.may_die = True
        assert s.process.wait(30) == 1
        assert b"loading" in systemd.recv(999, socket.MSG_DONTWAIT)
        with pytest.raises(BlockingIOError):
            systemd.recv(999, socket.MSG_DONTWAIT)
    assert "neither an IP address nor a host name" in s.log()


def test_the_http_port_opens_when_its_address_appears(start, late):
    env, add_address = late
    port = free_port()
    s = start(["--http-port", port, "--http-bind", "127.0.0.2"], env=env)
    assert not accepts(port)
    add_address()
    wait_until(lambda: accepts(port))
    assert s.log().count("Can't listen for HTTP") == 1
