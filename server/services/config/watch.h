/* How a service reads its server keys, checks a change of them, and reacts to one.
 *
 * Released versions stored `maas.*` and `network.ovn.*` without effect. Such a value is *inactive*: the API shows it
 * and a warning names it, but the functions here treat it as unset until it is set again. Services must therefore read
 * these keys here, and not from the view. Thread: any. */
#ifndef COVEY_SERVER_CONFIG_WATCH_H
#define COVEY_SERVER_CONFIG_WATCH_H

#include "server/core/base/settings.h"

/* The value of a global key or of this member's key that is in effect: the stored one, else the default, else "".
 * Never blocks on the cluster database, so it may be called inside a transaction. */
const char *config_effective(const char *key, struct arena *arena);

/* `values` has the watcher's keys, except hidden ones, as config_effective() gives them; settings_get() returns NULL
 * instead of "". The two hooks of a watcher never run concurrently. Both may block, but must not update the server's
 * configuration. */
struct config_watcher {
    const char *prefix; /* of the keys, such as "maas." or "core.bgp_" */
    /* Optional. Called on the member that serves an update, if the update changes one of the values or sets a hidden
     * key, before anything is stored. An error refuses the whole update. The hook may already act on the values, for
     * example bind a socket: `changed` follows in every case. */
    int (*check)(const struct settings *values, struct error *err);
    /* Optional. Called on every member once it serves, and whenever its values have changed. On the member that serves
     * an update, it returns before the update is answered; after a failed update it gets the former values again. */
    void (*changed)(const struct settings *values);
};

/* Call this from the `bind` hook of a noun. `watcher` has static storage. */
void config_watch(const struct config_watcher *watcher);

#endif
