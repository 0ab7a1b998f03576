/* The list of resource types. Each defines `struct noun NAME_noun` in its own directory. A join creates objects in this
 * order and removes them in reverse. */
#include "nouns.h"

#include "server/cluster/noun.h"

#define NOUNS(X)                                                                                                       \
    X(recovery)                                                                                                        \
    X(config)                                                                                                          \
    X(metrics)                                                                                                         \
    X(auth)                                                                                                            \
    X(oidc)                                                                                                            \
    X(roles)                                                                                                           \
    X(projects)                                                                                                        \
    X(profiles)                                                                                                        \
    X(ceph)                                                                                                            \
    X(pools)                                                                                                           \
    X(volumes)                                                                                                         \
    X(networks)                                                                                                        \
    X(ovn)                                                                                                             \
    X(zones)                                                                                                           \
    X(nameserver)                                                                                                      \
    X(machines)                                                                                                        \
    X(images)                                                                                                          \
    X(instances)                                                                                                       \
    X(backups)                                                                                                         \
    X(bgp)                                                                                                             \
    X(maas)                                                                                                            \
    X(placement)                                                                                                       \
    X(guest)                                                                                                           \
    X(evacuation)                                                                                                      \
    X(replicas)                                                                                                        \
    X(rehearsals)                                                                                                      \
    X(forecast)                                                                                                        \
    X(protection)                                                                                                      \
    X(reboots)                                                                                                         \
    X(site)                                                                                                            \
    X(health)                                                                                                          \
    X(alerts)                                                                                                          \
    X(overview)                                                                                                        \
    X(image_catalog)                                                                                                   \
    X(history)                                                                                                         \
    X(audit)                                                                                                           \
    X(acme)                                                                                                            \
    X(background)

#define DECLARE(name) extern const struct noun name##_noun;
#define ADDRESS(name) &name##_noun,

NOUNS(DECLARE)

void nouns_bind(struct daemon *daemon)
{
    static const struct noun *const all[] = {NOUNS(ADDRESS)};
    for (size_t i = 0; i < sizeof all / sizeof(void *); i++) {
        noun_register(all[i]);
        if (all[i]->bind != NULL) {
            all[i]->bind(daemon);
        }
    }
}

void nouns_blocked(struct daemon *daemon)
{
    for (size_t i = 0; nouns()[i] != NULL; i++) {
        if (nouns()[i]->blocked != NULL) {
            nouns()[i]->blocked(daemon);
        }
    }
}

void nouns_ready(struct daemon *daemon)
{
    for (size_t i = 0; nouns()[i] != NULL; i++) {
        if (nouns()[i]->ready != NULL) {
            nouns()[i]->ready(daemon);
        }
    }
}
