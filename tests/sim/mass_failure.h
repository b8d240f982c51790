/* The slow-failover check of the bus simulator: a third of the masters crash or freeze at the same time. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

/* Runs one seed, and prints the violation if it returns false. With `masters` 0, the seed chooses 6 or 12. */
bool mass_failure_run(uint64_t seed, int masters, bool with_map, bool verbose);
