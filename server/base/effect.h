/* A write to keys, in the form in which replicas get it. request/propagate.c produces these. */
#pragma once

#include "server/base/command.h"

struct effect {
    const struct command_entry *cmd;
    int db, argc;
    const struct bytes *argv;
    struct key_refs keys;  /* at least one */
    const uint16_t *slots; /* the slot of each key */
    bool crosses_slots;    /* They are not all the same. */
};
