/* The keys that decide which copies of an instance or a volume are made and kept, and an instance's security settings.
 * Going back in time leaves them as they are today, because earlier values could end protection, delete the copies that
 * were made since, or give more access. Pure. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_POLICY_PROTECTION_KEYS_H
#define COVEY_SERVER_SERVICES_INSTANCES_POLICY_PROTECTION_KEYS_H

#include "server/core/base/settings.h"
#include "server/model/keys/key_table.h"

struct protection_keys_change {
    const struct key_table *table;
    const struct settings *own, *expanded; /* today's */
    const struct settings *inherited;      /* from the profiles that the restored instance will have */
    const char *type;                      /* of an instance; NULL for a volume */
};

/* Gives `earlier`, the own keys from a snapshot or a backup, the protection of today. A value that came from a profile
 * becomes an own key if the restored profiles lack it. Returns a text for the user, without a final dot, or
 * NULL if the earlier protection was the same. Everything lives in the arena. */
const char *protection_keys_keep(const struct protection_keys_change *change, struct settings *earlier,
                                 struct arena *arena);
/* The same for the options security.* of the devices that the instance has today too. A device from `inherited`, the
 * restored profiles, becomes an own one in `earlier` if it differs. Returns `kept`, the text so far, with additions. */
const char *protection_options_keep(const struct device_set *today, const struct device_set *inherited,
                                    struct device_set *earlier, const char *kept, struct arena *arena);

#endif
