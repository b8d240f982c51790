/* Loads the certificates, keys and CAs that the tls-* directives name, and passes them to the event loop. */
#pragma once

#include <stdbool.h>

#include "common/tls/tls.h"

struct call;
struct certificates;
struct node;
struct stat_out;

/* Loads the files at startup. Returns 0, or -EINVAL after logging the reason. */
int certificates_new(struct node *, struct certificates **ret_certificates);
void certificates_free(struct certificates *); /* call after freeing the loop; NULL is fine */
/* The two phases of CONFIG SET (struct config_effect). Prepare loads all files: in a job, which the call waits for, or
 * at once if the call is NULL. New connections use them after the commit. */
int certificates_prepare(struct node *, struct call *, const char **ret_error);
void certificates_commit(struct node *);
void certificates_abort(struct node *);
/* Reloads files that changed (tls-auto-reload-interval) and warns about expiring certificates. */
void certificates_cron(struct certificates *);
/* Seconds until the server certificate expires, or INT64_MAX if there is none. *ret_loaded_at is in Unix seconds. */
int64_t certificates_left(const struct certificates *, int64_t *ret_loaded_at);
int64_t certificates_early(const struct certificates *); /* seconds until that certificate becomes valid, or 0 */
#define CERTIFICATE_KINDS 3
struct certificate_view {
    const char *kind;        /* "server", "client", "ca" */
    char serial[TLS_SERIAL]; /* "" if there is no certificate */
    int64_t left_s;          /* 0 if it has expired */
};
struct certificate_view certificates_at(const struct certificates *, int i); /* i < CERTIFICATE_KINDS */
void certificates_info(const struct certificates *, struct stat_out *);      /* INFO tls */
