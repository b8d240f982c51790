"""Selects and orders the end-to-end tests for the steps of tools/test (`--suite NAME`).

A new test file belongs to every suite until a list below names it.
"""

import collections
import fnmatch

# These files check the source tree or the manual, so the server's build and backend make no difference to them.
WITHOUT_SERVER = "gauges lint manual_examples manual_log references".split()

# These files check the manual, the web page or the dashboards against a server. Other files test the same server code.
RUN_ONCE = WITHOUT_SERVER + "*_guide *_guides manual_tables monitoring page retries samples".split()

# These files test command semantics, file formats or tools, which do not depend on the I/O backend.
BACKEND_INDEPENDENT = """
    bench cluster_balance cluster_databases cluster_file cluster_load cluster_ownership cluster_scan command commandlog
    composite_lines config_values defrag* doctor eviction* expired_keys hash_fields history* liburing
    memory_bound memory_figures newer_commands newer_files old_files payloads renamed repair
    replication_generations replication_vectors restore sizes lazyfree maxmemory_percent slots* traces
    data_edges generated_commands huge_page* large_strings largest_values steady_memory cluster_moves
    acl cluster_routing data disk_full fixed_files full_disk_votes guards migration_data newer_config observe power_loss relocation
    replication_halts replication_log replication_mixed script_state text_files tls_certificates tls_rules tls_tools
    gateway_differential gateway_mixed gateway_reports planned_* tool_options transactions walk_random""".split()

# These files take long as a whole, or need a download, a browser or a Go compiler.
LONG = """
    *_guide *_guides bad_input bench clients clocks cluster_balance cluster_databases cluster_load cluster_moves
    cluster_addresses cluster_ownership cluster_valkey_tools gateway_differential gateway_reports
    cluster_replicas cluster_scan config_values data_edges defrag* disk_full doctor failover gauges generated_commands
    full_disk_votes guards handover history_* large_strings liburing lint memory_bound migrate migration* monitoring names newer_files
    overlapping_faults page planned_* power_loss renamed replicaof replication* samples script_debug sentinel_mode shutdown_states
    sizes slots* staleness steady_memory strong* suspend tls* wakeups walk""".split()

# Tests with these words in their names measure the server, crash it on purpose, or need jemalloc.
NOT_WITH_SANITIZERS = "crash switched_off bench defrag memory_bound allocator spill".split()


def is_in(item, patterns):
    return any(fnmatch.fnmatch(item.path.name, "test_%s.py" % pattern) for pattern in patterns)


def is_slow(item):
    return item.get_closest_marker("slow") is not None


def needs_plain_build(item):
    return any(word in keyword.lower() for keyword in item.keywords for word in NOT_WITH_SANITIZERS)


SUITES = {
    "all": lambda item: True,
    "quick": lambda item: not is_slow(item) and not is_in(item, LONG),
    "backend": lambda item: not is_slow(item) and not is_in(item, RUN_ONCE + BACKEND_INDEPENDENT),
    "sanitizer": lambda item: not is_slow(item) and not is_in(item, RUN_ONCE) and not needs_plain_build(item),
}


def longest_files_first(items):
    """Orders the files by their estimated run time, so that no worker starts a long file when the others are nearly done."""
    seconds = collections.Counter()
    for item in items:
        seconds[item.path] += 8 if is_slow(item) else 1 if is_in(item, LONG) else 0.2
    return sorted(items, key=lambda item: (-seconds[item.path], item.path))
