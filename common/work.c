/* See work.h. */
#include "common/work.h"

uint64_t work_steps;
