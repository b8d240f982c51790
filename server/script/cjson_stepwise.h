/* Encodes a value for cjson.encode if the size of cjson's text for it cannot be bounded in advance. */
#pragma once

#include <lua.h>
#include <stdbool.h>
#include <stdint.h>

enum { JSON_ESCAPED_MAX = 6 }; /* bytes of JSON text per byte of a string */
#define JSON_TOO_LARGE "Cannot serialise, text too large"

/* The settings of a cjson instance that concern tables. */
struct json_settings {
    bool sparse_as_object;
    int32_t sparse_ratio, sparse_safe, depth_max;
};

/* Replaces the value on top with its JSON text, or raises an error. `encode_scalar` does that for a value that is not a
 * table. */
void cjson_encode_stepwise(lua_State *, const struct json_settings *, void (*encode_scalar)(lua_State *));
