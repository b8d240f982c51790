/* The arguments of redis.register_function, which takes either a name and a callback or one table of named values. */
#pragma once

#include "server/script/inner.h"

/* Reads the arguments of the running C function, or raises an error. It leaves the callback on top of the stack. The
 * texts in the result belong to values that it also leaves on the stack. */
struct script_function library_read_arguments(lua_State *);
