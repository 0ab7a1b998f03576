/* See names.h. */
#include "names.h"

#include "server/model/networks/interface_names.h"
#include "server/services/networks/read/ovn_networks.h"

/* The networks without an uplink would get this one. */
static int check_no_isolated_networks(struct sql *sql, struct error *err)
{
    bool isolates = false;
    int64_t used = 0;
    if (ovn_uplink_is_none(sql, OVN_NO_UPLINK, &isolates, err) != STATUS_OK ||
        sql_get_int(sql, &used, err, "SELECT count(*) FROM networks_config WHERE key = 'network' AND value = ?1", "s",
                    OVN_NO_UPLINK) != STATUS_OK) {
        return (int)err->code;
    }
    if (isolates && used > 0) {
        return error_invalid(err, "name",
                             "Network name \"" OVN_NO_UPLINK
                             "\" is reserved while OVN networks have network=" OVN_NO_UPLINK);
    }
    return STATUS_OK;
}

int network_check_host_name(struct sql *sql, const char *name, struct error *err)
{
    return str_eq(name, OVN_NO_UPLINK) ? check_no_isolated_networks(sql, err) : interface_name_check(name, err);
}
