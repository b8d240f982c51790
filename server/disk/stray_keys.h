/* Keeps the keys that a node loads at startup and then has to discard, in files named stray-keys-*.rdb.
 *
 * They are outdated after a crash, but they may be the only copy if an operator has put a backup into the data
 * directory. The node cannot tell, so DOCTOR reports the files until the operator has restored or deleted them. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct node;
struct rdb_load_report;

/* Call it once the data is loaded. `snapshot` is NULL unless that came from a file that may be a copied backup. */
void stray_keys_start(struct node *, const struct rdb_load_report *snapshot);
bool stray_keys_save_slots(struct node *, const uint8_t *slots); /* a bitmap; false if they cannot be saved */
void stray_keys_before_sync(struct node *);                      /* keeps a copied snapshot from being replaced */
void stray_keys_find(struct node *, char *ret_path, size_t size); /* the absolute path of one file, or "" */
