/* See http_logins.h. */
#include "server/http/http_logins.h"

#include "common/hash.h"

#define SECOND ((usec_t)1000000)

enum {
    SLOTS = sizeof((struct http_logins){ 0 }.slot) / sizeof(*(struct http_logins){ 0 }.slot),
    WRONG_MAX = 10, /* failed logins per second */
};

uint64_t http_logins_who(struct bytes ip, struct bytes user)
{
    return hash_bytes(ip) * 31 + hash_bytes(user);
}

bool http_logins_waits(const struct http_logins *l, uint64_t who, usec_t now)
{
    size_t i = who % SLOTS;
    return l->slot[i].who == who && now - l->slot[i].since < SECOND && l->slot[i].wrong >= WRONG_MAX;
}

void http_logins_wrong(struct http_logins *l, uint64_t who, usec_t now)
{
    size_t i = who % SLOTS;
    if (l->slot[i].who != who || now - l->slot[i].since >= SECOND) {
        l->slot[i].who = who;
        l->slot[i].since = now;
        l->slot[i].wrong = 0;
    }
    l->slot[i].wrong++;
}
