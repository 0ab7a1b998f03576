/* See moved_leases.h. */
#include "moved_leases.h"

#include "network_private.h"
#include <string.h>
#include <strings.h>

/* Needs the lock of the networks. *out is NULL, and the list empty, unless the network is a standard bridge. */
static int list_leases(struct host *host, const char *name, struct arena *arena, struct network **out,
                       Covey__V1__ListNetworkLeasesResponse *list, struct error *err)
{
    struct network *network = NULL;
    HASH_FIND_STR(host->networks->all, name, network);
    *out = network != NULL && network->driver->manages_addresses && !network->driver->spans_cluster ? network : NULL;
    if (*out == NULL) {
        return STATUS_OK;
    }
    dns__await_idle(dns__pid(network)); /* it truncates the file before it writes it again */
    return dns__leases(network, arena, list, err);
}

int moved_leases__find(struct host *host, const char *network, const char *hwaddr, struct arena *arena,
                       const char **address, struct error *err)
{
    Covey__V1__ListNetworkLeasesResponse list = COVEY__V1__LIST_NETWORK_LEASES_RESPONSE__INIT;
    struct network *bridge = NULL;
    pthread_mutex_lock(&host->networks->lock);
    const int status = list_leases(host, network, arena, &bridge, &list, err);
    pthread_mutex_unlock(&host->networks->lock);
    *address = NULL;
    for (size_t i = 0; i < list.n_leases; i++) {
        if (strcasecmp(list.leases[i]->hwaddr, hwaddr) == 0 && strchr(list.leases[i]->address, ':') == NULL) {
            *address = list.leases[i]->address;
        }
    }
    return status;
}

int moved_leases__adopt(struct host *host, const char *network, const char *hwaddr, const char *address,
                        struct arena *arena, struct error *err)
{
    Covey__V1__ListNetworkLeasesResponse list = COVEY__V1__LIST_NETWORK_LEASES_RESPONSE__INIT;
    struct network *bridge = NULL;
    pthread_mutex_lock(&host->networks->lock);
    int status = list_leases(host, network, arena, &bridge, &list, err);
    for (size_t i = 0; i < list.n_leases && status == STATUS_OK; i++) {
        if (str_eq(list.leases[i]->address, address) && strcasecmp(list.leases[i]->hwaddr, hwaddr) != 0) {
            status = error_set(err, STATUS_FAILED_PRECONDITION,
                               "Its address %s is leased to another NIC in network \"%s\" there", address, network);
        }
    }
    if (status == STATUS_OK && bridge != NULL) {
        dns__renew(bridge, hwaddr, address);
        dns__await_idle(dns__pid(bridge));
    }
    pthread_mutex_unlock(&host->networks->lock);
    return status;
}
