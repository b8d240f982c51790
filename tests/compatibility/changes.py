"""Finds the code of a test, so that two versions of it can be compared."""

import ast
import collections
import functools


@functools.cache
def definitions(text):
    """Returns the top-level statements of a file by the names that they define. Marks that only select tests are dropped."""
    found = collections.defaultdict(list)
    for statement in ast.parse(text).body:
        if isinstance(statement, (ast.FunctionDef, ast.ClassDef)):
            statement.decorator_list = [each for each in statement.decorator_list
                                        if isinstance(each, ast.Call) or not ast.unparse(each).startswith("pytest.mark.")]
            found[statement.name].append(statement)
        elif isinstance(statement, ast.ImportFrom):
            for alias in statement.names if statement.module.startswith("test_") else ():
                found[alias.asname or alias.name].append((statement.module + ".py", alias.name))
        else:
            for node in ast.walk(statement):
                if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
                    found[node.id].append(statement)
    return found


@functools.cache
def names_in(statement):
    """A parameter counts as a name, because it can request a fixture."""
    return {node.id if isinstance(node, ast.Name) else node.arg for node in ast.walk(statement) if isinstance(node, (ast.Name, ast.arg))}


dump = functools.cache(ast.dump)


class Sources:
    def __init__(self, directory):
        self.files = {path.name: definitions(path.read_text("utf-8")) for path in sorted(directory.glob("test_*.py"))}

    def tests(self):
        return [(file, name) for file, names in self.files.items() for name in names if name.lower().startswith("test")]

    def code_of(self, file, name):
        """Returns the test and all definitions in test files that it uses, without comments and layout."""
        code, seen, waiting = set(), set(), [(file, name)]
        while waiting:
            file, name = place = waiting.pop()
            for definition in self.files.get(file, {}).get(name, ()) if place not in seen else ():
                if isinstance(definition, tuple):
                    waiting.append(definition)
                else:
                    code.add(dump(definition))
                    waiting += [(file, used) for used in names_in(definition)]
            seen.add(place)
        return code
