/* See zone_keys.h. */
#include "zone_keys.h"

#include "server/model/keys/key_hints.h"
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define BASE64_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789+/"

enum {
    KEY_NAME_BYTES_MAX = 255,
    VALUE_BYTES_MAX = 4096,
    TSIG_KEY_CHARACTERS_MAX = 256, /* HMAC hashes a key that is longer than its block, which takes at most 172 */
};

bool domain_contains(const char *domain, const char *name)
{
    const size_t length = strlen(name);
    const size_t suffix = strlen(domain);
    return length >= suffix && strcasecmp(name + length - suffix, domain) == 0 &&
           (length == suffix || name[length - suffix - 1] == '.');
}

int zone_reverse_family(const char *name)
{
    if (domain_contains("in-addr.arpa", name)) {
        return AF_INET;
    }
    return domain_contains("ip6.arpa", name) ? AF_INET6 : 0;
}

static int check_zone_name(const char *name, struct error *err)
{
    if (*name == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Name is required");
    }
    if (*name == '/') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Name cannot start with \"/\"");
    }
    return domain_name_check(name, err) == STATUS_OK ? STATUS_OK
                                                     : error_prefix(err, "Invalid zone name \"%.100s\"", name);
}

int zone_name_check(const char *name, struct error *err)
{
    return check_zone_name(name, err) == STATUS_OK ? STATUS_OK : error_field(err, "name");
}

static int check_record_name(const char *zone, const char *name, struct error *err)
{
    if (*name == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Name is required");
    }
    if (str_eq(name, "@")) {
        return STATUS_OK;
    }
    char *full = xasprintf("%s.%s", name, zone);
    if (str_prefix(full, "*.")) {
        full[0] = '_'; /* a wildcard has the length of any other label */
    }
    const int status = domain_name_check(full, err);
    free(full);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "Invalid record name \"%.100s\"", name);
}

int zone_record_name_check(const char *zone, const char *name, struct error *err)
{
    return check_record_name(zone, name, err) == STATUS_OK ? STATUS_OK : error_field(err, "name");
}

static bool is_tsig_key(const char *value)
{
    const size_t digits = strspn(value, BASE64_CHARACTERS);
    const size_t padding = strspn(value + digits, "=");
    return value[digits + padding] == '\0' && padding <= 2 && (digits + padding) % 4 == 0 &&
           digits + padding <= TSIG_KEY_CHARACTERS_MAX;
}

static int check_name_servers(const char *value, struct error *err)
{
    for (const char *at = value + strspn(value, ", "); *at != '\0'; at += strspn(at, ", ")) {
        char name[DOMAIN_NAME_MAX + 2];
        const size_t length = strcspn(at, ", ");
        snprintf(name, sizeof name, "%.*s", (int)(at[length - 1] == '.' ? length - 1 : length), at);
        if (ip_valid(name)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "a name server is given by its name, not by its address");
        }
        if (domain_name_check(name, err) != STATUS_OK) {
            return (int)err->code;
        }
        at += length;
    }
    return STATUS_OK;
}

static const struct value_type boolean = {VALUE_BOOL, "it must be true or false"};
static const struct value_type ip_address = {VALUE_STRING, "it must be an IP address", ip_valid};
static const struct value_type tsig_key = {VALUE_STRING, "it must be base64 of at most 256 characters", is_tsig_key};
static const struct value_type name_servers = {VALUE_STRING, .check = check_name_servers};

static const struct config_key rows[] = {
    {"dns.nameservers", &name_servers, NULL, KEY_LIVE,
     "Comma-separated names of the zone's name servers, for its NS records."},
    {"network.nat", &boolean, "true", KEY_LIVE, "Include the addresses of subnets that are behind NAT."},
    USER_KEYS,
    {"peers.*.address", &ip_address, NULL, KEY_LIVE,
     "IP address from which a secondary server may transfer the zone. It gets NOTIFY messages on port 53."},
    {"peers.*.key", &tsig_key, NULL, KEY_LIVE,
     "TSIG key in base64 with which a secondary server must sign. The key's name is `ZONE_PEER.`.",
     .secrecy = KEY_SECRET},
};
const struct key_table zone_keys = {KEY_ROWS(rows), .name_bytes_max = KEY_NAME_BYTES_MAX,
                                    .value_bytes_max = VALUE_BYTES_MAX};

/* The name in "peers.NAME.key" becomes a part of the TSIG key's name. */
static int check_peer_name(const char *zone, const char *key, struct error *err)
{
    const char *name = key + strlen("peers.");
    const size_t length = strcspn(name, ".");
    if (length == 0 || name + length != strrchr(key, '.')) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid network zone configuration key \"%s\"", key);
    }
    if (!str_eq(name + length, ".key")) {
        return STATUS_OK;
    }
    char *key_name = xasprintf("%s_%.*s", zone, (int)length, name);
    const int status = domain_name_check(key_name, err);
    free(key_name);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "Invalid TSIG key name ZONE_PEER for \"%s\"", key);
}

static int check_setting(const char *zone, const char *key, const char *value, struct error *err)
{
    const struct config_key *row = NULL;
    switch (key_validate(&zone_keys, NULL, key, value, &row, err)) {
    case KEY_VALID:
        return str_prefix(key, "peers.") ? check_peer_name(zone, key, err) : STATUS_OK;
    case KEY_UNKNOWN:
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid network zone configuration key \"%.100s\"", key);
        return key_hint_name(&zone_keys, NULL, key, err);
    case KEY_TOO_LONG:
        error_set(err, STATUS_INVALID_ARGUMENT, "it must be at most %d bytes long", VALUE_BYTES_MAX);
        break;
    case KEY_CHECK_FAILED:
        break;
    default:
        error_set(err, STATUS_INVALID_ARGUMENT, "%s", row->type->rule);
    }
    return error_prefix(err, "Invalid value for config option \"%s\"", key);
}

int zone_key_check(const char *zone, const char *key, const char *value, struct error *err)
{
    return check_setting(zone, key, value, err) == STATUS_OK ? STATUS_OK : error_field(err, "config.%s", key);
}
