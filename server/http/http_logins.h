/* Rate-limits failed logins at the HTTP endpoint.
 *
 * Failures are counted per pair of address and user name, so a scraper with an old password does not lock out
 * others. */
#pragma once

#include <stdint.h>

#include "common/bytes.h"
#include "common/clock.h"

struct http_logins {
    struct {
        uint64_t who; /* hash of the pair */
        usec_t since; /* monotonic time of the first failure in the current second */
        int wrong;
    } slot[64];
};

/* Returns the hash that identifies this pair of address and user name. */
uint64_t http_logins_who(struct bytes ip, struct bytes user);
/* Returns true if the pair failed too often in this second. The caller must then not check the password. */
bool http_logins_waits(const struct http_logins *, uint64_t who, usec_t now);
/* Counts a failed login. */
void http_logins_wrong(struct http_logins *, uint64_t who, usec_t now);
