/* Gives a link a second connection, so that its messages share no buffer with its PINGs on either host.
 *
 *     dialer --- OFFER token ---> acceptor     on the link, after the last message that the link itself carries
 *     dialer --- JOIN token ----> acceptor     on the new connection
 *     dialer <-- PAIRED token --- acceptor     on the new connection, once both have arrived
 *
 * The dialer sends no message in between, so the messages keep their order. The token is random, so the new connection
 * belongs to the process at the other end of the link, and its frames count as the link's. */
#include "server/drivers/cluster/bus_inner.h"

#include "common/clock.h"

enum { OFFER = 0x60, JOIN = 0x61, PAIRED = 0x62 };
enum { TYPE_AT = 13, HEADER_BYTES = 16, FRAME_BYTES = HEADER_BYTES + BUS_TOKEN_BYTES };

/* The short header of cluster/wire.h. The second byte of the type is at TYPE_AT. */
static const char header[HEADER_BYTES] = { 'R', 'C', 'm', 'b', 0, 0, 0, FRAME_BYTES, 0, 1, 0, 0, '\xcf' };

static void send_token(struct bus_link *l, uint8_t type, const char *token)
{
    char frame[FRAME_BYTES];
    memcpy(frame, header, HEADER_BYTES);
    frame[TYPE_AT] = (char)type;
    memcpy(frame + HEADER_BYTES, token, BUS_TOKEN_BYTES);
    bus_link_write(l, bytes_of(frame, sizeof(frame)));
}

bool bus_pairing_begin(struct bus_link *l)
{
    if (!bus_link_dial_second(l))
        return false;
    struct bus_link *second = l->second;
    second->pairing.awaited = PAIRED;
    clock_random(second->pairing.token, BUS_TOKEN_BYTES);
    send_token(l, OFFER, second->pairing.token);
    send_token(second, JOIN, second->pairing.token);
    return true;
}

static bool awaits(const struct bus_link *l, uint8_t type, const char *token)
{
    return !l->ended && !l->failing && l->pairing.awaited == type &&
           memcmp(l->pairing.token, token, BUS_TOKEN_BYTES) == 0;
}

static void pair(struct bus_link *l, struct bus_link *second, const char *token)
{
    l->pairing.awaited = second->pairing.awaited = 0;
    send_token(second, PAIRED, token);
    bus_link_adopt(l, second);
}

/* OFFER and JOIN can arrive in either order. The first one waits for the other. */
static void take_half(struct bus_link *l, uint8_t type, const char *token)
{
    LIST_EACH(&l->bus->links, at) {
        struct bus_link *other = LIST_ITEM(at, struct bus_link, in_links);
        if (other == l || !awaits(other, type, token))
            continue;
        if (type == OFFER)
            pair(l, other, token);
        else
            pair(other, l, token);
        return;
    }
    l->pairing.awaited = type == OFFER ? JOIN : OFFER;
    memcpy(l->pairing.token, token, BUS_TOKEN_BYTES);
}

bool bus_pairing_take(struct bus_link *l, struct bytes frame)
{
    if (frame.n != FRAME_BYTES || memcmp(frame.p, header, TYPE_AT) != 0)
        return false;
    uint8_t type = (uint8_t)frame.p[TYPE_AT];
    const char *token = frame.p + HEADER_BYTES;
    bool is_accepted_link = !l->host && !l->first && !l->is_draining;
    if (type == PAIRED && l->first && awaits(l, PAIRED, token)) {
        l->pairing.awaited = 0;
        bus_queue_paired(l->first->queue);
    } else if (is_accepted_link && (type == OFFER || type == JOIN)) {
        take_half(l, type, token);
    }
    return type >= OFFER && type <= PAIRED;
}
