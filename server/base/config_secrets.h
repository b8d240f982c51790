/* Finds the arguments of CONFIG SET that SLOWLOG and MONITOR must not show. */
#pragma once

#include "server/base/config.h"

uint64_t config_secret_arguments(const struct config *, int argc, const struct bytes *argv); /* bit i: argv[i] */
