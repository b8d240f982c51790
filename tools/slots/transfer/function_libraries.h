/* Function libraries, held in a keyset. An item's key is the name, and its text is the code. */
#pragma once

#include "keyset.h"
#include "masters.h"

bool libraries_add(struct keyset *, struct bytes code);  /* false if the code names no library */
bool libraries_read(struct member *, struct keyset *);   /* On failure, see the member's `error`. */
bool libraries_collect(struct fleet *, struct keyset *); /* adds those of all masters */
bool libraries_are_everywhere(struct fleet *, const struct keyset *); /* with the same code on each master */
/* Fails if a master has a library of the same name with other code. */
bool libraries_match(struct fleet *, const struct keyset *);
bool libraries_load(struct fleet *, const struct keyset *, bool replace); /* on all masters */
bool libraries_load_missing(struct member *, const struct keyset *);
