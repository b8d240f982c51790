/* Between RESP and Lua's values, both ways. The rules, under "data type conversion":
 * https://redis.io/docs/latest/develop/interact/programmability/lua-api */
#pragma once

#include <lua.h>

#include "common/resp/write.h"

struct engine;

/* What Lua has no type for is a table with one field that names it. */
enum script_field {
    FIELD_ERR, FIELD_OK, FIELD_DOUBLE, FIELD_MAP, FIELD_SET, FIELD_BIG_NUMBER, FIELD_VERBATIM, FIELD_FORMAT,
    FIELD_STRING,
    FIELD_COUNTED, /* of an error that the statistics have already */
    SCRIPT_FIELDS,
};
extern const char *const script_field_names[SCRIPT_FIELDS];

/* A table can contain itself, or the same value many times, so serializing it can take far more than it occupies. The
 * memory limit applies to the size that the value would have without such sharing. These are its lower bounds: */
enum { SCRIPT_VALUE_BYTES = 16, SCRIPT_TABLE_BYTES = 56 };

/* Pushes one reply, whole and well formed (it is our own server's). */
void script_push_reply(lua_State *, struct bytes resp);
/* Writes the value on top of the engine's stack as a reply, and pops it; raises no error. `resp3` says whether the
 * script asked for RESP3 itself: then a boolean stays one. Nesting beyond what the stack holds is cut with an error in
 * its place. A reply above the memory limit ends with an error in place of the rest. */
void script_write_value(struct engine *, struct writer *, bool resp3);
/* An argument of redis.call as text: strings as they are, numbers like Redis prints them (into `room`). False: it is
 * neither. */
#define SCRIPT_NUMBER_MAX 64
bool script_argument(lua_State *, int index, char room[SCRIPT_NUMBER_MAX], struct bytes *ret_text);
