/* The table of server keys and the checks of their values. Pure but for `compression_check`, which looks for programs, and `scriptlet_check`, which runs a program. Thread: any. */
#include "keys.h"

#include "instance_types.h"
#include "server/model/compression.h"
#include "server/model/timezone.h"
#include "server/helpers/scriptlet/runner.h"
#include <arpa/inet.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    VOTERS_MAX = 1023,      /* as many as there may be members */
    NUMBER_MAX = INT32_MAX, /* of seconds, days and so on: sums of them stay far from the end of an int64 in nanoseconds */
};

/* `reason` is for what is below `min`. */
static int check_int(const char *value, int64_t min, int64_t max, const char *reason, int64_t *out, struct error *err)
{
    if (parse_i64(value, INT64_MIN, INT64_MAX, out) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "invalid integer");
    }
    if (*out > max) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Value must not be greater than '%" PRId64 "'", max);
    }
    return *out >= min ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "%s", reason);
}

static int check_threshold(const char *value, struct error *err)
{
    int64_t n = 0;
    return check_int(value, 10, NUMBER_MAX, "Value must be greater than '10'", &n, err);
}

static int check_replica(const char *value, struct error *err)
{
    int64_t n = 0;
    int status = check_int(value, -1, NUMBER_MAX, "Invalid value for image replica count", &n, err);
    return status == STATUS_OK && n == 0 ? error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value for image replica count") : status;
}

static int check_voters(const char *value, struct error *err)
{
    static const char reason[] = "Value must be an odd number equal to or higher than 3";
    int64_t n = 0;
    int status = check_int(value, 3, VOTERS_MAX, reason, &n, err);
    return status == STATUS_OK && n % 2 == 0 ? error_set(err, STATUS_INVALID_ARGUMENT, "%s", reason) : status;
}

static int check_standby(const char *value, struct error *err)
{
    static const char reason[] = "Value must be between 0 and 5";
    int64_t n = 0;
    int status = check_int(value, 0, NUMBER_MAX, reason, &n, err);
    return status == STATUS_OK && n > 5 ? error_set(err, STATUS_INVALID_ARGUMENT, "%s", reason) : status;
}

static int check_not_negative(const char *value, struct error *err)
{
    int64_t n = 0;
    return check_int(value, 0, NUMBER_MAX, "Value must not be negative", &n, err);
}

static int check_architecture(const char *value, struct error *err)
{
    return architecture_id(value) != 0 ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Architecture isn't supported: %s", value);
}

static int check_concrete(const char *value, struct error *err)
{
    char canonical[300];
    if (address_canonical(value, canonical, sizeof canonical, err) != STATUS_OK) {
        return err->code;
    }
    return address_wildcard(canonical) ? error_set(err, STATUS_INVALID_ARGUMENT, "Wildcard addresses aren't allowed") : STATUS_OK;
}

static int check_asn(const char *value, struct error *err)
{
    int64_t n = 0;
    return check_int(value, 0, UINT32_MAX - 1, "Value must not be negative", &n, err);
}

static int check_router_id(const char *value, struct error *err)
{
    struct in_addr address;
    return inet_pton(AF_INET, value, &address) == 1 ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Not an IPv4 address");
}

/* It becomes a header of every answer to a browser. */
static int check_header(const char *value, struct error *err)
{
    for (const char *p = value; *p != '\0'; p++) {
        if (*p < ' ' || *p > '~') {
            return error_set(err, STATUS_INVALID_ARGUMENT, "only printable ASCII characters may stand in a header");
        }
    }
    return STATUS_OK;
}

/* IP addresses with commas between. */
static int check_addresses(const char *value, struct error *err)
{
    for (const char *at = value; *at != '\0'; at += strspn(at, ", ")) {
        struct in6_addr address;
        char item[INET6_ADDRSTRLEN];
        size_t len = strcspn(at, ", ");
        snprintf(item, sizeof item, "%.*s", (int)len, at);
        if (len >= sizeof item || (inet_pton(AF_INET, item, &address) != 1 && inet_pton(AF_INET6, item, &address) != 1)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Not an IP address \"%.64s\"", item);
        }
        at += len;
    }
    return STATUS_OK;
}

/* Of keys that promise what is not there: refused, so that nobody relies on them; "false" promises nothing. */
static int check_unbuilt(const char *value, struct error *err)
{
    bool on = true;
    return parse_bool(value, &on) == 0 && !on ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "not built yet");
}

/* Where LXD serves the profiles of the Go runtime. */
static int check_debug(const char *value, struct error *err)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, "profiles of Go programs are served there, and covey is none (perf shows where its time goes)");
}

static const struct config_key keys[] = { /* sorted by name */
    {"backups.compression_algorithm", false, false, KEY_STRING, "gzip", compression_check, "Compression of new backups: `none`, or a program with its options"},
    {"candid.api.key", false, false, KEY_STRING, "", NULL, "Stored only"},
    {"candid.api.url", false, false, KEY_STRING, "", check_unbuilt, "Not built: authentication by Candid"},
    {"candid.domains", false, false, KEY_STRING, "", NULL, "Stored only"},
    {"candid.expiry", false, false, KEY_INT, "3600", NULL, "Stored only"},
    {"cluster.healing_threshold", false, false, KEY_INT, "0", check_not_negative, "Seconds without contact after which an offline member is evacuated; 0 disables this"},
    {"cluster.https_address", true, false, KEY_ADDRESS, "", check_concrete, "Address for cluster traffic; it cannot be changed here once the server is clustered"},
    {"cluster.images_minimal_replica", false, false, KEY_INT, "3", check_replica, "Number of members that hold a copy of each image; -1 means all"},
    {"cluster.join_token_expiry", false, false, KEY_EXPIRY, "3H", NULL, "Lifetime of a join token"},
    {"cluster.max_standby", false, false, KEY_INT, "2", check_standby, "Maximum number of database stand-by members"},
    {"cluster.max_voters", false, false, KEY_INT, "3", check_voters, "Maximum number of database voters"},
    {"cluster.offline_threshold", false, false, KEY_INT, "20", check_threshold, "Seconds without contact after which a member is offline"},
    {"core.bgp_address", true, false, KEY_ADDRESS, "", check_unbuilt, "Not built: BGP"},
    {"core.bgp_asn", false, false, KEY_INT, "0", check_asn, "Stored only"},
    {"core.bgp_routerid", true, false, KEY_STRING, "", check_router_id, "Stored only"},
    {"core.debug_address", true, false, KEY_ADDRESS, "", check_debug, "Never: it serves the profiler of the Go runtime. Use `perf` to profile covey"},
    {"core.dns_address", true, false, KEY_ADDRESS, "", check_unbuilt, "Not built: DNS zones"},
    {"core.https_address", true, false, KEY_ADDRESS, "", NULL, "Address of the HTTPS API"},
    {"core.https_allowed_credentials", false, false, KEY_BOOL, "false", NULL, "Allow cross-origin requests to use the browser's client certificate (CORS)"},
    {"core.https_allowed_headers", false, false, KEY_STRING, "", check_header, "Headers allowed in cross-origin requests (CORS)"},
    {"core.https_allowed_methods", false, false, KEY_STRING, "", check_header, "Methods allowed in cross-origin requests (CORS)"},
    {"core.https_allowed_origin", false, false, KEY_STRING, "", check_header, "Origin whose web pages may use the API (CORS); `*` allows any. Requests and WebSockets from other origins are refused"},
    {"core.https_trusted_proxy", false, false, KEY_STRING, "", check_addresses, "Comma-separated addresses of proxies that may send the client's address with the PROXY protocol"},
    {"core.metrics_address", true, false, KEY_ADDRESS, "", NULL, "Address of a listener that serves only metrics", .port = METRICS_PORT},
    {"core.metrics_authentication", false, false, KEY_BOOL, "true", NULL, "Require a trusted certificate for metrics"},
    {"core.proxy_http", false, false, KEY_STRING, "", NULL, "Stored only: nothing is fetched by HTTP"},
    {"core.proxy_https", false, false, KEY_STRING, "", NULL, "Proxy for image downloads"},
    {"core.proxy_ignore_hosts", false, false, KEY_STRING, "", NULL, "Comma-separated hosts that are reached without the proxy"},
    {"core.remote_token_expiry", false, false, KEY_EXPIRY, "", NULL, "Lifetime of a client certificate token; unlimited if empty"},
    {"core.shutdown_timeout", false, false, KEY_INT, "5", check_not_negative, "Minutes to wait for operations at shutdown"},
    {"core.timezone", false, false, KEY_STRING, "UTC", timezone_check, "Time zone of all schedules and dated names: an IANA name, or `host` for the zone of the leader's host", true},
    {"core.trust_ca_certificates", false, false, KEY_BOOL, "false", NULL, "Trust clients whose certificate is signed by `server.ca`"},
    {"core.trust_password", false, true, KEY_STRING, "", NULL, "Password for clients to establish trust; stored hashed"},
    {"images.auto_update_cached", false, false, KEY_BOOL, "true", NULL, "Update cached images"},
    {"images.auto_update_interval", false, false, KEY_INT, "6", check_not_negative, "Hours between image updates; 0 disables them"},
    {"images.compression_algorithm", false, false, KEY_STRING, "gzip", compression_check, "Compression of new images: `none`, or a program with its options"},
    {"images.default_architecture", false, false, KEY_STRING, "", check_architecture, "Architecture preferred for images"},
    {"images.remote_cache_expiry", false, false, KEY_INT, "10", check_not_negative, "Days until an unused cached image is deleted"},
    {"instances.placement.scriptlet", false, false, KEY_STRING, "", scriptlet_check, "Starlark scriptlet that chooses the member for an instance", true},
    {"instances.types", false, false, KEY_STRING, "", instance_types_check, "Additional instance types for `launch -t`: `small=c1-m2 aws:t4g.nano=c2-m0.5`", true},
    {"maas.api.key", false, false, KEY_STRING, "", NULL, "Stored only"},
    {"maas.api.url", false, false, KEY_STRING, "", NULL, "Stored only"},
    {"maas.machine", true, false, KEY_STRING, "", NULL, "Stored only"},
    {"network.ovn.integration_bridge", false, false, KEY_STRING, "br-int", NULL, "Stored only"},
    {"network.ovn.northbound_connection", false, false, KEY_STRING, "unix:/var/run/ovn/ovnnb_db.sock", NULL, "Stored only"},
    {"rbac.agent.private_key", false, false, KEY_STRING, "", NULL, "Stored only"},
    {"rbac.agent.public_key", false, false, KEY_STRING, "", NULL, "Stored only"},
    {"rbac.agent.url", false, false, KEY_STRING, "", check_unbuilt, "Not built: role-based access control"},
    {"rbac.agent.username", false, false, KEY_STRING, "", NULL, "Stored only"},
    {"rbac.api.expiry", false, false, KEY_INT, "3600", NULL, "Stored only"},
    {"rbac.api.key", false, false, KEY_STRING, "", NULL, "Stored only"},
    {"rbac.api.url", false, false, KEY_STRING, "", check_unbuilt, "Not built: role-based access control"},
    {"rbac.expiry", false, false, KEY_INT, "3600", NULL, "Stored only"},
    {"storage.backups_volume", true, false, KEY_STRING, "", NULL, "Custom volume that holds the member's backups, as POOL/VOLUME"},
    {"storage.images_volume", true, false, KEY_STRING, "", NULL, "Custom volume that holds the member's image files, as POOL/VOLUME"},
};
static const struct config_key user_key = {"user.*", false, false, KEY_STRING, "", NULL, "Free"};

const struct config_key *config_key_find(const char *name)
{
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        if (strcmp(keys[i].name, name) == 0) {
            return &keys[i];
        }
    }
    return str_prefix(name, "user.") && name[5] != '\0' ? &user_key : NULL;
}

size_t config_key_count(void)
{
    return sizeof keys / sizeof *keys;
}

const struct config_key *config_key_at(size_t index)
{
    covey_assert(index < config_key_count());
    return &keys[index];
}

static int check_type(const struct config_key *key, const char *value, struct error *err)
{
    int64_t n = 0;
    bool flag = false;
    char canonical[300];
    switch (key->type) {
    case KEY_STRING:
        return STATUS_OK;
    case KEY_BOOL:
        return parse_bool(value, &flag) == 0 ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "invalid boolean");
    case KEY_INT:
        return parse_i64(value, INT64_MIN, INT64_MAX, &n) == 0 ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "invalid integer");
    case KEY_ADDRESS:
        return address_canonical(value, canonical, sizeof canonical, err);
    case KEY_EXPIRY:
        return expiry_add(value, time_unix_ns(), &n) == 0 ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid expiry expression");
    }
    return STATUS_OK;
}

int config_key_check(const struct config_key *key, const char *value, struct error *err)
{
    if (str_empty(value)) {
        return STATUS_OK; /* unset */
    }
    int status = check_type(key, value, err);
    return status == STATUS_OK && key->check != NULL ? key->check(value, err) : status;
}

int config_key_refuse(const struct config_key *key, const char *value, const char *reason, struct error *err)
{
    enum { SHOWN_BYTES_MAX = 400 };
    size_t shown = strnlen(value, SHOWN_BYTES_MAX + 1);
    bool cut = shown > SHOWN_BYTES_MAX;
    while (cut && shown > 0 && ((unsigned char)value[--shown] & 0xc0) == 0x80) {
    } /* not within a character */
    const char *format = key->later ? "Cannot set \"%s\" to \"%.*s%s\": %s" : "cannot set '%s' to '%.*s%s': %s";
    return error_set(err, STATUS_INVALID_ARGUMENT, format, key->name, key->hidden ? 0 : (int)shown, value, key->hidden || cut ? "..." : "", reason);
}
