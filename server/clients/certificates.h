/* TLS as the directives tls-* want it: loads certificates, keys and trust, and gives them to the loop. */
#pragma once

#include <stdbool.h>

#include "common/tls/tls.h"

struct certificates;
struct node;
struct buf;

/* At the start. Logs what is wrong; 0 or -EINVAL. */
int certificates_new(struct node *, struct certificates **ret_certificates);
void certificates_free(struct certificates *); /* after the loop; NULL is fine */
/* Before certificates_change, with the options that it will see: loads the files beside the loop. False: that goes on,
 * ask again. */
bool certificates_prepare(struct certificates *);
/* CONFIG SET: loads all files anew, or logs why not and gives the text for the client. They are not used yet. */
int certificates_change(struct certificates *, const char **ret_error);
/* After each CONFIG SET. Accepted: new connections use what was loaded. Else the certificates in use stay, whatever has
 * become of their files. NULL is fine. */
void certificates_end_change(struct certificates *, bool accepted);
/* Now and then: looks whether the files have changed (tls-auto-reload-interval), and warns of certificates that end. */
void certificates_cron(struct certificates *);
/* Seconds until the server certificate expires, or INT64_MAX if there is none. *ret_loaded_at is in Unix seconds. */
int64_t certificates_left(const struct certificates *, int64_t *ret_loaded_at);
int64_t certificates_early(const struct certificates *); /* seconds until that certificate becomes valid, or 0 */
#define CERTIFICATE_KINDS 3
struct certificate_view {
    const char *kind;        /* "server", "client", "ca" */
    char serial[TLS_SERIAL]; /* "": there is none */
    int64_t left_s;          /* 0: it has expired */
};
struct certificate_view certificates_at(const struct certificates *, int i); /* i < CERTIFICATE_KINDS */
void certificates_info(const struct certificates *, struct buf *); /* INFO tls */
