/* The culprit and the remedies of an error. Each remedy is recorded in the error, and is also added to its text as a
 * hint (proto/core/hint.h), because most clients show only the text. The web UI gets the text without that advice.
 *
 * In `fmt`, {} stands for the flags or the command. The whole hint is advice for a command line, unless square brackets
 * mark the part that is: "name its instance too[, or replace it with {}]". A hint that begins with punctuation or a
 * space continues the text without "; ". Each function that returns an int returns the error's code. Pure. */
#ifndef COVEY_RPC_REFUSAL_H
#define COVEY_RPC_REFUSAL_H

#include "../core/core.h"
#include "covey/v1/refusal.pb-c.h"

/* Changes to a request that let it pass. They can be combined. Each has a row in refusal.c. */
enum request_option {
    OPTION_KILL = 1 << 0,
    OPTION_DISCARD_STATE = 1 << 1,
    OPTION_RESTART_TO_MOVE = 1 << 2,
    OPTION_WITHOUT_STATE = 1 << 3,
    OPTION_DISK_ONLY = 1 << 4,
    OPTION_SNAPSHOT_ROOT_ONLY = 1 << 5,
    OPTION_RESTORE_ROOT_ONLY = 1 << 6,
    OPTION_WITHOUT_SNAPSHOTS = 1 << 7,
    OPTION_DISCARD_DATA = 1 << 8,
    OPTION_REPLACE_PORT = 1 << 9,
    OPTION_NO_FAILOVER = 1 << 10,
    OPTION_NO_BACKUPS = 1 << 11,
    OPTION_SAVE_UNTESTED = 1 << 12,
    OPTION_FORGET_KEYS = 1 << 13,
    OPTION_IN_PLACE = 1 << 14,
    OPTION_KEEP_VOLUMES = 1 << 15,
    OPTION_ALLOW_STOP = 1 << 16,
    OPTION_IGNORE_CEPH = 1 << 17,
    OPTION_REMOVE_BY_FORCE = 1 << 18,
    OPTION_HOST_IS_OFF = 1 << 19,
};

/* Offers to repeat the request with these options. */
[[gnu::format(printf, 3, 4)]] int error_offer(struct error *err, unsigned options, const char *fmt, ...);
/* Adds advice that is of use only at a command line. It may name flags and commands, and has no {}. */
[[gnu::format(printf, 2, 3)]] int error_hint_shell(struct error *err, const char *fmt, ...);
/* For error_advise() in server/model/refusals.h. `words` replaces {}. */
[[gnu::format(printf, 4, 0)]] int error_add_remedy(struct error *err, Covey__V1__Remedy remedy, const char *words,
                                                   const char *fmt, va_list args);
/* Names the object that stands in the way, by its REST URL. It must be one that the text may name to this client. */
int error_blame(struct error *err, const char *url);

/* Withdraws what the client cannot use: options that `request` lacks (NULL: unknown), and actions that need an
 * administrator. The text stays. */
void refusal_narrow(struct error *err, const ProtobufCMessageDescriptor *request, bool is_restricted);

/* The form for clients, or NULL if the error has neither a culprit nor advice. */
Covey__V1__Refusal *refusal_of_error(const struct error *err, struct arena *arena);
/* The reverse, for an error that already has its text. */
void refusal_restore(struct error *err, const Covey__V1__Refusal *refusal);
/* Takes `refusal` and `refusal_size` of another program's error. */
void refusal_set_packed(struct error *err, const void *data, size_t size);

#endif
