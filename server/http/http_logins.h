/* Wrong passwords of the HTTP endpoint: whoever guesses has to wait, and nobody else has to.
 *
 * They are counted for each pair of address and user name, so a scraper with an old password doesn't keep out the one
 * beside it that has the new one. */
#pragma once

#include <stdint.h>

#include "common/bytes.h"
#include "common/clock.h"

struct http_logins {
    struct {
        uint64_t who; /* hash of the pair */
        usec_t since; /* monotonic, of its first wrong password in this second */
        int wrong;
    } slot[64];
};

uint64_t http_logins_who(struct bytes ip, struct bytes user);
/* It had too many wrong passwords in this second: the next one isn't looked at. */
bool http_logins_waits(const struct http_logins *, uint64_t who, usec_t now);
void http_logins_wrong(struct http_logins *, uint64_t who, usec_t now);
