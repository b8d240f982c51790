"""Examples of the manual as a new user types them: commands are taken from the pages and run in a folder of the test's
own, on other ports."""

import os
import re
import signal
import subprocess

import harness
from harness import BINARY, ROOT, Closed, Raw, free_ports


def section(name, title):
    """The text under a heading, including its subsections."""
    with open(os.path.join(ROOT, name), encoding="utf-8") as f:
        _, level, rest = re.split(r"(?m)^(#+) %s$" % re.escape(title), f.read())
    # Code blocks are matched first, so that a comment inside one is not taken for a heading.
    headings = (m for m in re.finditer(r"(?ms)^```.*?^```|^(#{1,%d}) " % len(level), rest) if m.group(1))
    return rest[:next((m.start() for m in headings), None)]


def blocks(name, title, language="sh"):
    """The fenced code blocks of a section, each exactly as a user would paste it."""
    return re.findall(r"(?ms)^```%s\n(.*?)^```$" % language, section(name, title))


def page(name, title):
    """The commands in a section of a page (indented, or fenced as sh), without their trailing comments."""
    found, fence = [], None
    for line in section(name, title).splitlines():
        if line.startswith("```"):
            fence = line[3:].strip() if fence is None else None
        elif fence in ("sh", "bash") or fence is None and line.startswith("    "):
            found.append(line.removeprefix("    ").partition("   #")[0].strip())
    return [line for line in found if line and not line.startswith("#")]


def permissions(role):
    """The ACL rules that the manual gives a role."""
    table = section("docs/security.md", "Permissions for each role")
    return re.search(r"(?m)^\| %s \| `(.*?)`" % re.escape(role), table)[1].replace("\\|", "|")


def with_secret(text):
    """Replaces the manual's placeholder, with which a new node does not start."""
    return text.replace("cluster-secret SECRET", "cluster-secret 7c1d0e5b9a3f48d2b6e4c8a1")


def own_ports(*of_page):
    """A free port for each port of a page, and what Shell needs to exchange them. redis-cli alone gets the first."""
    first = free_ports(len(of_page))
    ports = {str(port): str(first + i) for i, port in enumerate(of_page)}
    ports["redis-cli"] = "redis-cli -p %d" % first
    return [first + i for i in range(len(of_page))], (r"\bredis-cli\b(?! -p)|\b(?:%s)\b" % "|".join(map(str, of_page)),
                                                      lambda match: ports[match.group(0)])


class Shell:
    """bash with the server and its tools in the path; ends all it started."""

    def __init__(self, folder, port_of):
        """port_of: the page's ports and paths, as a pattern and a function for re.sub."""
        self.folder, self.port_of, self.groups, self.lines = folder, port_of, [], 0
        (folder / "bin").mkdir()
        for name in ("ouro-server", "ouro-lag", "ouro-slots", "ouro-bench", "ouro-check-rdb", "ouro-check-aof"):
            (folder / "bin" / name).symlink_to(os.path.join(os.path.dirname(BINARY), name) if name != "ouro-server"
                                               else BINARY)
        self.env = dict(os.environ, PATH="%s:%s" % (folder / "bin", os.environ["PATH"]))

    def install(self, program):
        """Replaces ouro-server, as an upgrade does. Running servers are not affected."""
        link = self.folder / "bin" / "ouro-server"
        link.unlink()
        link.symlink_to(os.path.abspath(program))

    def paste(self, block):
        """Runs a block that must not fail at any line. The next block starts in the directory where this one ends."""
        self.env["TMPDIR"] = str(self.folder)
        return self('set -e; [ ! -f "$TMPDIR/cwd" ] || cd "$(cat "$TMPDIR/cwd")"\n%spwd >"$TMPDIR/cwd"' % block, 180)

    def __call__(self, line, seconds=60):
        """Runs a line and returns its output. Servers that it started in the background keep running."""
        line = with_secret(re.sub(*self.port_of, line))
        if harness.BACKEND:
            line = line.replace("ouro-server --port", "ouro-server --io-backend %s --port" % harness.BACKEND)
        (self.folder / "in").write_text("yes\n")       # for who asks
        self.lines += 1                                # servers in the background go on writing to theirs
        with open(self.folder / ("out%d" % self.lines), "wb+") as out, open(self.folder / "in", "rb") as stdin:
            p = subprocess.Popen(["bash", "-c", line], cwd=self.folder, env=self.env, stdin=stdin, stdout=out,
                                 stderr=subprocess.STDOUT, start_new_session=True)
            self.groups.append(p.pid)
            code = p.wait(seconds)
            out.seek(0)
            said = out.read().decode()
        harness.check_exit_code(code, 0, repr((line, said)))
        return said

    def finish(self):
        for group in self.groups:
            try:
                os.killpg(group, signal.SIGKILL)
            except ProcessLookupError:
                pass


def ask(port, *args):
    with Raw(("127.0.0.1", port)) as c:
        return c.cmd(*args)


def answers(port):
    try:
        return ask(port, "PING") == b"PONG"
    except (OSError, Closed):
        return False
