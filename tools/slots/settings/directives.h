/* What the tool knows about configuration directives. It does no I/O. */
#pragma once

#include "common/bytes.h"

/* What a cluster that is strong by default has besides `strong yes`, as arguments of `config set`. */
#define DIRECTIVES_BESIDE_STRONG "strong-resume-after 30 gateway-sync-transactions yes"

enum directive_trait {
    DIRECTIVE_SHARED,    /* It affects the data or the clients, so new nodes get the cluster's value. */
    DIRECTIVE_GUARANTEE, /* It decides whether data is kept, so masters that differ degrade the cluster. */
    DIRECTIVE_SAFEGUARD, /* Copying never turns it off. */
    DIRECTIVE_DATA,      /* A node with cluster-voter only may differ in it. */
    DIRECTIVE_LOCAL,     /* It describes one node, so it is expected to differ. */
    DIRECTIVE_IDENTITY,  /* Two nodes must not get the same value. */
    DIRECTIVE_STARTUP,   /* A restart without it does harm that setting it afterward cannot undo. */
    DIRECTIVE_SECRET,
    DIRECTIVE_ALIAS, /* CONFIG GET * also lists it under another name. */
};

bool directive_is(struct bytes name, enum directive_trait);
