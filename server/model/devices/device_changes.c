/* Rules that apply only to new or changed devices, because released versions stored devices that break them. Pure. */
#include "server/model/device_rules.h"

#include "application_nics.h"
#include "proto/core/core.h"
#include "proxy_rules.h"
#include "server/model/network_rules.h"
#include "server/model/networks/host_addresses.h"
#include "server/model/syntax.h"
#include <arpa/inet.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int check_new_name(const struct device *device, struct error *err)
{
    const char *type = device_get(device, "type");
    if (!str_eq(device_get(device, "name"), "lo") || (!str_eq(type, "nic") && !str_eq(type, "infiniband"))) {
        return STATUS_OK;
    }
    return device__invalid(
        device, err, "Invalid value for device option \"name\": \"%s\" is the instance's loopback interface", "lo");
}

static int check_new_hwaddr(const struct device *device, struct error *err)
{
    const char *hwaddr = str_eq(device_get(device, "type"), "nic") ? device_get(device, "hwaddr") : NULL;
    if (hwaddr == NULL || mac_unicast_valid(hwaddr)) {
        return STATUS_OK;
    }
    return device__invalid(device, err,
                           "Invalid value for device option \"hwaddr\": \"%s\" is a multicast or all-zero address, "
                           "which an interface cannot have",
                           hwaddr);
}

static int check_new_vlans(const struct device *device, struct error *err)
{
    const char *vlan = device_get(device, "vlan"), *tagged = device_get(device, "vlan.tagged");
    const int number = vlan != NULL ? atoi(vlan) : 0; /* "none": 0 */
    for (const char *at = tagged; number > 0 && at != NULL; at = strchr(at, ',') != NULL ? strchr(at, ',') + 1 : NULL) {
        int first = 0, last = 0;
        const int count = sscanf(at, "%d-%d", &first, &last);
        if (number == first || (count == 2 && number > first && number <= last)) {
            return device__invalid(
                device, err,
                "Invalid value for device option \"vlan.tagged\": Tagged VLAN ID \"%s\" cannot be the same as "
                "untagged VLAN ID (option \"vlan\")",
                vlan);
        }
    }
    return STATUS_OK;
}

/* Reads the next address of a list. Returns false at the end. */
static bool next_address(int family, const char **list, struct in6_addr *out)
{
    char text[INET6_ADDRSTRLEN];
    *list += strspn(*list, ", ");
    const size_t length = strcspn(*list, ", ");
    snprintf(text, sizeof text, "%.*s", (int)strcspn(*list, ", /"), *list);
    *list += length;
    *out = (struct in6_addr){0};
    return inet_pton(family, text, out) == 1;
}

static int check_new_addresses(const struct device *device, const char *key, int family, struct error *err)
{
    struct in6_addr one, other;
    const char *list = device_get(device, key);
    while (list != NULL && next_address(family, &list, &one)) {
        for (const char *rest = list; next_address(family, &rest, &other);) {
            if (memcmp(&one, &other, sizeof one) == 0) {
                char text[128], address[INET6_ADDRSTRLEN];
                snprintf(text, sizeof text, "Invalid value for device option \"%s\": %s is named twice", key,
                         inet_ntop(family, &one, address, sizeof address));
                return device__invalid(device, err, "%s", text);
            }
        }
    }
    return STATUS_OK;
}

/* The kernel refuses a route of the other family, or one with bits set after the prefix. */
static int check_new_routes(const struct device *device, struct error *err)
{
    static const char *const keys[] = {"ipv4.routes", "ipv4.routes.external", "ipv6.routes", "ipv6.routes.external"};
    for (size_t i = 0; i < countof(keys); i++) {
        const char *routes = device_get(device, keys[i]);
        if (routes != NULL && !subnet_list_valid(routes, str_prefix(keys[i], "ipv4") ? AF_INET : AF_INET6)) {
            return device__invalid(
                device, err,
                "Invalid value for device option \"%s\": it must be subnets of that family, without host bits",
                keys[i]);
        }
    }
    return STATUS_OK;
}

static int check_new_gateways(const struct device *device, struct error *err)
{
    const char *ipv4 = device_get(device, "ipv4.gateway"), *ipv6 = device_get(device, "ipv6.gateway");
    struct subnet address;
    const char *wrong = ipv4 != NULL && address_parse(ipv4, &address) == 0 && address.family != AF_INET ? "ipv4.gateway"
                        : ipv6 != NULL && address_parse(ipv6, &address) == 0 && address.family != AF_INET6
                            ? "ipv6.gateway"
                            : NULL;
    return wrong == NULL
               ? STATUS_OK
               : device__invalid(device, err,
                                 "Invalid value for device option \"%s\": the address is of the other family", wrong);
}

static int check_host_address(const struct device *device, const char *key, const char *address, const char *network,
                              struct error *err)
{
    if (host_address_check(address, network, err) == STATUS_OK) {
        return STATUS_OK;
    }
    error_field(err, "devices.%s", device->name);
    return error_prefix(err, "Device validation failed for \"%.64s\": Invalid value for device option \"%s\"",
                        device->name, key);
}

static int check_new_nat(const struct device *device, struct error *err)
{
    static const char *const keys[] = {"listen", "connect"};
    const char *nat = device_get(device, "nat");
    bool on = false;
    if (nat == NULL || parse_bool(nat, &on) != 0 || !on) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < countof(keys); i++) {
        const char *value = device_get(device, keys[i]);
        struct proxy_address address;
        if (value != NULL && proxy_address_parse(value, &address, ERROR_IGNORED) == STATUS_OK &&
            !proxy_address_any(&address) && check_host_address(device, keys[i], address.host, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int check_new_static_settings(const struct device *device, struct error *err)
{
    static const char *const keys[][2] = {{"ipv4.address", "ipv4.gateway"}, {"ipv6.address", "ipv6.gateway"}};
    for (size_t i = 0; i < countof(keys) && nic_application_option(device) != NULL; i++) {
        const char *value = device_get(device, keys[i][0]);
        const char *gateway = device_get(device, keys[i][1]);
        struct subnet subnet;
        char address[SUBNET_TEXT_MAX] = "";
        if (value != NULL && subnet_parse(value, &subnet) == 0) {
            subnet_text(&subnet, false, address);
            if (subnet.prefix == 0) {
                return device__invalid(device, err, "Invalid value for device option \"%s\": the prefix length is 0",
                                       keys[i][0]);
            }
        }
        if (check_host_address(device, keys[i][0], address, value, err) != STATUS_OK ||
            (gateway != NULL && check_host_address(device, keys[i][1], gateway, value, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* A larger number would wrap around, for a UID to that of root. */
static int check_new_numbers(const struct device *device, struct error *err)
{
    static const char *const keys[] = {"uid",   "gid",   "security.uid",  "security.gid",
                                       "major", "minor", "boot.priority", "queue.tx.length"};
    for (size_t i = 0; i < countof(keys); i++) {
        const char *value = device_get(device, keys[i]);
        int64_t number;
        if (value != NULL && parse_i64(value, 0, UINT32_MAX, &number) != 0) {
            return device__invalid(device, err, "Invalid value for device option \"%s\": it must be at most 4294967295",
                                   keys[i]);
        }
    }
    return STATUS_OK;
}

static int check_new_volume(const struct device *device, struct error *err)
{
    const char *source = device_get(device, "source");
    if (source == NULL || source[0] != '/' || device_get(device, "pool") == NULL) {
        return STATUS_OK;
    }
    return device__invalid(device, err, "Storage volumes cannot be specified as absolute paths%s", "");
}

int device_check_new(const struct device *device, struct error *err)
{
    if (check_new_name(device, err) || check_new_hwaddr(device, err) || check_new_vlans(device, err) ||
        check_new_routes(device, err) || check_new_gateways(device, err) || check_new_numbers(device, err) ||
        check_new_nat(device, err) || check_new_static_settings(device, err) || check_new_volume(device, err) ||
        check_new_addresses(device, "ipv4.address", AF_INET, err)) {
        return (int)err->code;
    }
    return check_new_addresses(device, "ipv6.address", AF_INET6, err);
}
