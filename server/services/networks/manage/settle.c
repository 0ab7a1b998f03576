/* The checks and allocations that follow every creation and update of a network, in its transaction. */
#include "server/model/networks/host_addresses.h"
#include "server/services/networks/addresses/address_users.h"
#include "server/services/networks/addresses/overlaps.h"
#include "server/services/networks/delivery/overlay.h"
#include "server/services/networks/delivery/rules.h"
#include "server/services/networks/networks.h"
#include "server/services/networks/read/ovn_networks.h"
#include "server/services/volumes/admission.h"
#include <stdcountof.h>

enum { CHECKS_MAX = 8 };

static network_check_fn checks[CHECKS_MAX]; /* written only at startup */
static size_t check_count;
static network_verify_fn verifier;

void network_verify_register(network_verify_fn verify)
{
    covey_assert(verifier == NULL);
    verifier = verify;
}

int network_verify(const struct settings *changed, struct error *err)
{
    return verifier != NULL ? verifier(changed, err) : STATUS_OK;
}

void network_check_register(network_check_fn check)
{
    covey_assert(check_count < CHECKS_MAX);
    checks[check_count++] = check;
}

/* Older versions stored these keys without effect, so only new values are refused. */
static int check_overlay_without_maas(const struct network_change *change, struct error *err)
{
    static const char *const keys[] = {"maas.subnet.ipv4", "maas.subnet.ipv6"};
    for (size_t i = 0; i < countof(keys); i++) {
        const char *value = settings_get(change->after, keys[i]);
        if (value != NULL && network_driver_for(change->type, change->after) == &overlay_driver &&
            (change->before == NULL || !str_eq(value, settings_get(change->before, keys[i])))) {
            return error_set(
                err, STATUS_INVALID_ARGUMENT,
                "Config key \"%s\" cannot be used with bridge.mode=overlay: the cluster assigns its addresses",
                keys[i]);
        }
    }
    return STATUS_OK;
}

static int settle_by_type(struct sql *sql, const struct network_change *change, struct arena *arena, struct error *err)
{
    if (change->type == NETWORK_OVN) {
        return ovn_settle(sql, change, arena, err);
    }
    if (check_overlay_without_maas(change, err) != STATUS_OK || overlay_settle(sql, change->name, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ovn_settle_uplink(sql, change, arena, err);
}

int network_settle(struct sql *sql, int64_t id, const struct settings *before, struct arena *arena, struct error *err)
{
    struct stored_network network;
    if (network_load_id(sql, id, &network, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct network_change change = {.id = id,
                                          .project_id = network.project_id,
                                          .type = network.row.type_id,
                                          .name = network.row.name,
                                          .before = before,
                                          .after = &network.config};
    if (acls_check(sql, &network, settings_get(&network.config, "security.acls"), arena, err) != STATUS_OK ||
        address_check_subnets(sql, &change, err) != STATUS_OK ||
        settle_by_type(sql, &change, arena, err) != STATUS_OK ||
        overlaps_check_networks(sql, &change, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < check_count; i++) {
        if (checks[i](sql, &change, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
