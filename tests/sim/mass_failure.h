/* The slow-failover check of the bus simulator: a third of the masters crash or freeze at the same time. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

/* Runs one seed, and prints the violation if it returns false. With `masters` 0, the seed chooses 6 or 12. */
bool mass_failure_run(uint64_t seed, int masters, bool with_map, bool verbose);

/* Prints how long a cluster with one replica per master takes to recover from a restart of all nodes, and from a crash
 * of one master and of a third of them. Saves take 2 ms. Returns false if it does not recover. */
bool outages_measure(int nodes, int64_t timeout_ms, bool with_map, uint64_t seed, uint64_t runs);
