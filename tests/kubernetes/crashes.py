"""Finds the crashes of Ouro's programs in a namespace, also in containers that were restarted or deleted since."""

import subprocess
import tempfile

CRASH_CODES = {"132", "134", "135", "136", "139"}   # 128 plus SIGILL, SIGABRT, SIGBUS, SIGFPE and SIGSEGV
# A JSONPath template with ranges would end the watch at the first pod that has no container statuses yet.
CONTAINER = "{{.name}} {{with .state.terminated}}{{.exitCode}}{{end}} {{with .lastState.terminated}}{{.exitCode}}{{end}};"
POD = "{{.metadata.name}}:" + "".join("{{range .status.%s}}%s{{end}}" % (kind, CONTAINER)
                                      for kind in ("initContainerStatuses", "containerStatuses")) + '{{"\\n"}}'


def crashed_containers(lines):
    """Reads the lines that the template POD prints."""
    found = set()
    for line in lines:
        pod, _, containers = line.partition(":")
        found |= {f"{pod}/{words[0]}" for words in map(str.split, containers.split(";")) if CRASH_CODES & set(words[1:])}
    return found


class CrashWatch:
    def __enter__(self):
        self.events = tempfile.NamedTemporaryFile("r")
        with open(self.events.name, "a") as out:
            self.process = subprocess.Popen(["kubectl", "get", "pods", "--watch", "-o", "go-template=" + POD], stdout=out)
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        self.events.close()

    def check(self):
        """A script can repeat a tool that has crashed, and then only the container's log shows it."""
        has_ended, events = self.process.poll() is not None, self.events.readlines()
        if has_ended:       # The API server ends a watch after half an hour or more.
            self.__exit__()
            self.__enter__()
        logs = subprocess.getoutput("kubectl logs -l app.kubernetes.io/name --all-containers --prefix --tail -1 --ignore-errors")
        crashes = sorted(crashed_containers(events)) + [line for line in logs.splitlines() if "BUG REPORT START" in line]
        assert not crashes, "programs have crashed: %s" % crashes
