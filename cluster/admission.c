/* Decides whether an unknown node may join by sending MEET.
 *
 * A member receives all published messages and can claim slots, so a node that nobody has introduced must meet the
 * conditions of a client. It proves the password hash of the user who ran CLUSTER MEET on it, with the tags of
 * common/proof.h. The lines of that exchange travel in extensions:
 *
 *     stranger                           this node
 *     MEET                           ->
 *                                    <-  PONG with "+" and a nonce        only if a password is needed
 *     MEET with the proof, or "-"    ->
 *                                    <-  PONG with "-"                    only if the stranger is refused
 *                                    <-  PONG
 *
 * Only the last PONG counts as an answer. A refused node gets it too, and keeps this node in its table. Otherwise two
 * nodes that are told to meet each other could refuse each other in turn. The exception is a node whose cluster
 * competes with this one for slots, because it would believe this node's claims.
 *
 * Nodes that gossip or CLUSTER MEET names never pass through here, because this node connects to them itself. */
#include "cluster/admission.h"

#include <stdio.h>

#include "cluster/machine.h"
#include "common/memory/alloc.h"

#define NO BYTES("-")

void cluster_set_admission(struct cluster *c, const struct cluster_admission *admission)
{
    c->admission = *admission;
}

static bool find_line(const struct frame *f, struct bytes *ret_line)
{
    struct wire_ext x;
    if (!wire_ext_find(f->ext, WIRE_EXT_ADMISSION, &(size_t){ 0 }, &x))
        return false;
    *ret_line = bytes_of(x.text.p, strnlen(x.text.p, x.text.n));
    return true;
}

static void send_line(struct cluster *c, struct cluster_link *l, enum wire_type type, struct bytes line)
{
    size_t padded = (line.n + 7) & ~(size_t)7;
    char *text = arena_alloc(&c->out->arena, padded);
    memset(text, 0, padded);
    memcpy(text, line.p, line.n);
    struct frame f = frame_begin(c, type);
    frame_add_extension(c, &f, &(struct wire_ext){ .type = WIRE_EXT_ADMISSION, .text = bytes_of(text, padded) });
    link_send(c, l, frame_end(c, &f), type);
}

/* ---- the node that receives MEET ---- */

static bool is_alone(const struct cluster *c)
{
    if (!c->loaded || c->me->n_slots)
        return false;
    for (size_t i = 0; i < c->n_nodes; i++)
        if (!node_is(c->nodes[i], CLUSTER_NODE_MYSELF | CLUSTER_NODE_HANDSHAKE))
            return false;
    return true;
}

static void send_challenge(struct cluster *c, struct cluster_link *l)
{
    unsigned char nonce[PROOF_NONCE_BYTES];
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    proof_derive_nonce(c->admission.seed, l->id, nonce);
    (void)buf_append_char(&line, '+');
    proof_write_challenge(nonce, &line);
    (void)buf_append_str(&line, "\r\n");
    send_line(c, l, WIRE_PONG, buf_bytes(&line));
    buf_done(&line);
}

/* Each link has its own nonce, so a recorded proof is useless. */
static bool is_proven(struct cluster *c, const struct cluster_link *l, const struct frame *f, struct bytes line)
{
    struct bytes words[PROOF_WORDS_MAX];
    struct proof_offer offer;
    if (proof_parse(proof_split(line, words), words, &offer) != PROOF_OFFERED)
        return false;
    if (!bytes_eq(bytes_of_str(offer.claim.from), bytes_of(f->sender, CLUSTER_NAME)))
        return false;
    if (strcmp(offer.claim.to, c->me->name) != 0)
        return false;
    proof_derive_nonce(c->admission.seed, l->id, offer.nonces.acceptor);
    return c->admission.verify(c->admission.ctx, &offer);
}

enum admission admission_judge(struct cluster *c, struct cluster_link *l, const struct frame *f)
{
    if (!c->admission.is_open || l->is_admitted || c->admission.is_open(c->admission.ctx, l->id, is_alone(c)))
        return ADMISSION_GRANTED;
    bool can_prove = wire_protocol(f) > PROTOCOL_0_6;
    struct bytes line = BYTES("");
    if (can_prove && !find_line(f, &line)) {
        send_challenge(c, l);
        return ADMISSION_CHALLENGED;
    }
    if (is_proven(c, l, f, line)) {
        l->is_admitted = true; /* The sender repeats its MEET if this node cannot connect back in time. */
        return ADMISSION_GRANTED;
    }
    refusals_note(c, l, f, CLUSTER_REFUSAL_STRANGER);
    if (can_prove)
        send_line(c, l, WIRE_PONG, NO);
    return ADMISSION_REFUSED;
}

/* ---- the node that sends MEET ---- */

void admission_set_passwords(struct cluster_node *n, const struct secret_set *passwords)
{
    mem_free(n->passwords);
    n->passwords = passwords && passwords->n ? mem_dup(passwords, sizeof(*passwords)) : NULL;
}

static void write_proof(struct cluster *c, const struct cluster_link *l, const struct frame *f, struct bytes challenge,
                        struct buf *out)
{
    struct proof_dialer d = {
        .secrets = *l->node->passwords,
        .claim = { .kind = PROOF_BUS, .address = PROOF_UNKNOWN, .renews = PROOF_UNKNOWN },
    };
    (void)snprintf(d.claim.from, sizeof(d.claim.from), "%s", c->me->name);
    (void)snprintf(d.claim.to, sizeof(d.claim.to), "%.*s", CLUSTER_NAME, f->sender);
    proof_derive_nonce(c->admission.seed, l->id, d.nonces.dialer);
    (void)proof_dialer_read(&d, &challenge, out);
    if (out->n)
        out->n -= strlen("\r\n");
}

/* A proof lets its receiver test guesses of the password. Only a handshake has passwords, so it goes only to the
 * address that the operator has named. */
static void answer_challenge(struct cluster *c, struct cluster_link *l, const struct frame *f, struct bytes challenge)
{
    struct buf proof = BUF_INIT(BUF_UNLIMITED);
    if (l->node->passwords)
        write_proof(c, l, f, challenge, &proof);
    send_line(c, l, WIRE_MEET, proof.n ? buf_bytes(&proof) : NO);
    buf_done(&proof);
}

/* A sender without slots still shows whether its cluster serves any. */
static bool is_of_rival_cluster(const struct cluster *c, const struct frame *f)
{
    if (c->slots_assigned == CLUSTER_SLOTS && f->state == 0)
        return true;
    EACH_BIT(f->slots, slot)
        if (slot_owner(c, slot))
            return true;
    return false;
}

static void take_refusal(struct cluster *c, struct cluster_link *l, const struct frame *f)
{
    struct cluster_node *n = l->node;
    if (!node_is(n, CLUSTER_NODE_HANDSHAKE) || node_find(c, f->sender) || !is_of_rival_cluster(c, f))
        return refusals_note(c, l, f, CLUSTER_REFUSAL_BY_PEER);
    trace(c, CLUSTER_TRACE_WARNING,
          "Node %.40s (%s:%d) has refused this node's MEET and belongs to another cluster with the same slots, so this "
          "node has forgotten it. Check the address that was given to CLUSTER MEET.", f->sender, n->ip, f->port);
    node_remove(c, n);
}

bool admission_take(struct cluster *c, struct cluster_link *l, const struct frame *f)
{
    struct bytes line;
    if (!l->to || f->type != WIRE_PONG || wire_protocol(f) <= PROTOCOL_0_6 || !find_line(f, &line))
        return false;
    if (bytes_eq(line, NO))
        take_refusal(c, l, f);
    else
        answer_challenge(c, l, f, line);
    return true;
}
