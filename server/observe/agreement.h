/* Notices that this node's settings or ACL users differ from those of the other nodes of its cluster.
 *
 * The nodes compare digests that they send with their load metrics. Anyone who can read the bus could check guesses
 * against a digest, so it covers the number of a user's passwords, but never the passwords or their hashes. */
#pragma once

#include "cluster/cluster.h"
#include "common/sha.h"

struct node;

/* A zeroed struct is ready for use. */
struct agreement {
    struct agreement_topic {
        uint32_t digest; /* 0 if this node takes no part */
        uint64_t sum;    /* of the digests of all nodes */
        usec_t since;    /* when the sum last changed */
        bool reported;
    } topics[CLUSTER_DIGESTS];
    uint64_t acl_version; /* The digest of the users is cached for this version and count. */
    size_t acl_count;
    size_t users_done; /* how many of them `users_hash` covers */
    struct sha256 users_hash;
};

void agreement_check(struct agreement *, struct node *, usec_t now); /* about once per second */
unsigned agreement_symptoms(const struct agreement *);               /* enum health_symptom */
