/* The keys of the server and of cluster members. See server_keys.h. */
#include "server_keys.h"

#include "acme_rules.h"
#include "alert_rules.h"
#include "key_hints.h"
#include "login_expiry.h"
#include "oidc_rules.h"
#include "peer_keys.h"
#include "proto/core/hint.h"
#include "proto/core/size.h"
#include "proto/rpc/refusal.h"
#include "server/model/address.h"
#include "server/model/backups/bucket_rules.h"
#include "server/model/backups/target_reference.h"
#include "server/model/instances/instance_sizes.h"
#include "server/model/machines/machine_cpu.h"
#include "server/model/schedule.h"
#include "server/model/storage/compression.h"
#include "server/model/syntax.h"
#include "server/model/timezone.h"
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    VOTERS_MAX = 1023, /* the maximum number of members */
    STANDBY_MAX = 5,
    NUMBER_MAX = INT32_MAX, /* for seconds, days and so on, so that sums in nanoseconds cannot overflow */
    ADDRESS_BYTES_MAX = 300,
    URL_BYTES_MAX = 2048,
    AUDIT_BYTES_MIN = 1 << 20,
    HTTP_PORT = 80,
    CLUSTER_NAME_BYTES_MAX = 100,
    EVACUATION_PARALLELISM_MAX = 16,
    REBALANCE_BATCH_MAX = 500,        /* the length of one plan */
    SHUTDOWN_EVACUATION_MAX_S = 1200, /* systemd ends a shutdown by force after 30 minutes */
};

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"

static bool is_not_zero(const char *value)
{
    return atoll(value) != 0;
}

static bool is_odd(const char *value)
{
    return atoll(value) % 2 != 0;
}

/* The value becomes a header of every response to a browser. */
static bool is_printable(const char *value)
{
    for (const char *p = value; *p != '\0'; p++) {
        if (*p < ' ' || *p > '~') {
            return false;
        }
    }
    return true;
}

/* LXD has its own text for too many stand-by members. */
static int check_standby(const char *value, struct error *err)
{
    int64_t number = 0;
    if (parse_i64(value, STANDBY_MAX + 1, INT64_MAX, &number) != 0) {
        return STATUS_OK;
    }
    return number > NUMBER_MAX ? server_key_explain(&server_count, value, err)
                               : error_set(err, STATUS_INVALID_ARGUMENT, "Value must be between 0 and 5");
}

static int check_architecture(const char *value, struct error *err)
{
    if (architecture_id(value) != 0) {
        return STATUS_OK;
    }
    error_set(err, STATUS_INVALID_ARGUMENT, "Architecture isn't supported: %s", value);
    return architecture_hint(err);
}

static int check_address(const char *value, struct error *err)
{
    char canonical[ADDRESS_BYTES_MAX];
    return address_with_port(value, ADDRESS_PORT, canonical, sizeof canonical, err);
}

static int check_concrete(const char *value, struct error *err)
{
    char canonical[ADDRESS_BYTES_MAX];
    if (address_with_port(value, ADDRESS_PORT, canonical, sizeof canonical, err) != STATUS_OK) {
        return err->code;
    }
    return address_wildcard(canonical) ? error_set(err, STATUS_INVALID_ARGUMENT, "Wildcard addresses aren't allowed")
                                       : STATUS_OK;
}

static int check_debug_address(const char *value, struct error *err)
{
    if (check_address(value, err) != STATUS_OK) {
        return (int)err->code;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "covey is not a Go program and has no Go profiler; use perf instead");
}

/* IP addresses, separated by commas or spaces. */
static int check_addresses(const char *value, struct error *err)
{
    char *copy = xstrdup(value), *rest = NULL, *item = strtok_r(copy, ", ", &rest);
    while (item != NULL && ip_valid(item)) {
        item = strtok_r(NULL, ", ", &rest);
    }
    const int status =
        item == NULL ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Not an IP address \"%.64s\"", item);
    free(copy);
    return status;
}

static bool consists_of(const char *value, const char *characters, size_t length_max)
{
    return strspn(value, characters) == strlen(value) && strlen(value) <= length_max;
}

static bool is_pem_certificate(const char *value)
{
    return strstr(value, "-----BEGIN CERTIFICATE-----") != NULL && strstr(value, "-----END CERTIFICATE-----") != NULL;
}

static bool is_pem_key(const char *value)
{
    return strstr(value, "PRIVATE KEY-----") != NULL && strstr(value, "BEGIN ENCRYPTED") == NULL &&
           strstr(value, ",ENCRYPTED") == NULL;
}

static bool is_maas_key(const char *value)
{
    const char *first = strchr(value, ':'), *last = strrchr(value, ':');
    return first != NULL && first > value && strchr(first + 1, ':') == last && last > first + 1 && last[1] != '\0' &&
           is_printable(value) && strchr(value, ' ') == NULL && strlen(value) <= URL_BYTES_MAX;
}

static int check_http_url(const char *value, struct error *err)
{
    const char *host = str_prefix(value, "http://") || str_prefix(value, "https://") ? strchr(value, '/') + 2 : "";
    if (host[0] == '\0' || host[0] == '/' || host[0] == ':') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Value must be an http:// or https:// URL");
    }
    if (!consists_of(value, ALPHANUMERIC "-._~:/[]%", URL_BYTES_MAX)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Value must be a URL of at most %d bytes, without spaces, user name, query or fragment",
                         URL_BYTES_MAX);
    }
    return STATUS_OK;
}

static int check_https_url(const char *value, struct error *err)
{
    return str_prefix(value, "https://") ? check_http_url(value, err)
                                         : error_set(err, STATUS_INVALID_ARGUMENT, "Value must be an https:// URL");
}

static bool is_audit_size(const char *value)
{
    int64_t bytes = 0;
    return size_parse(value, &bytes) == 0 && (bytes == 0 || bytes >= AUDIT_BYTES_MIN);
}

static bool is_word(const char *value)
{
    return is_printable(value) && strchr(value, ' ') == NULL && strlen(value) <= URL_BYTES_MAX;
}

/* HOST or HOST:PORT, with an IPv6 address in brackets. */
static bool is_host_and_port(const char *text)
{
    char canonical[ADDRESS_BYTES_MAX];
    const char *colon = strchr(text, ':');
    const bool bare_ipv6 = text[0] != '[' && colon != strrchr(text, ':');
    return text[0] != ':' && !bare_ipv6 && strchr(text, '%') == NULL &&
           address_with_port(text, ADDRESS_PORT, canonical, sizeof canonical, ERROR_IGNORED) == STATUS_OK &&
           text[strlen(text) - 1] != ':';
}

static int check_ovsdb_remotes(const char *value, struct error *err)
{
    for (const char *at = value;; at += strspn(at, " ")) {
        char item[ADDRESS_BYTES_MAX];
        const size_t length = strcspn(at, ",");
        snprintf(item, sizeof item, "%.*s", (int)length, at);
        const bool remote = (str_prefix(item, "tcp:") || str_prefix(item, "ssl:")) && is_host_and_port(item + 4);
        const bool local = str_prefix(item, "unix:/") && str_plain(item);
        if (length >= sizeof item || (!remote && !local)) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Each connection must be unix:/PATH, tcp:HOST:PORT or ssl:HOST:PORT");
        }
        if (at[length] == '\0') {
            return STATUS_OK;
        }
        at += length + 1;
    }
}

const struct value_type server_boolean = {VALUE_BOOL, "invalid boolean"};
static const struct value_type server_size = {VALUE_SIZE, "Value must be a size such as 10GiB"};
const struct value_type server_count = {VALUE_INTEGER, "Value must not be negative", .max = NUMBER_MAX};
const struct value_type server_compression = {VALUE_STRING, .check = compression_check};
const struct value_type server_architecture = {VALUE_STRING, .check = check_architecture};
static const struct value_type integer = {VALUE_INTEGER, "invalid integer", .min = INT64_MIN, .max = INT64_MAX};
static const struct value_type offline_seconds = {VALUE_INTEGER, "Value must be greater than '10'", .min = 10,
                                                  .max = NUMBER_MAX, .shortened = true};
static const struct value_type image_replicas = {VALUE_INTEGER, "Invalid value for image replica count", is_not_zero,
                                                 .min = -1, .max = NUMBER_MAX};
static const struct value_type voter_count = {VALUE_INTEGER, "Value must be an odd number equal to or higher than 3",
                                              is_odd, .min = 3, .max = VOTERS_MAX};
static const struct value_type standby_count = {VALUE_INTEGER, "Value must be between 0 and 5", .check = check_standby,
                                                .max = STANDBY_MAX};
static const struct value_type parallelism = {VALUE_INTEGER, "Value must be between 1 and 16", .min = 1,
                                              .max = EVACUATION_PARALLELISM_MAX};
static const struct value_type shutdown_action = {VALUE_STRING, "Value must be stop or evacuate",
                                                  .choices = "stop evacuate"};
static const struct value_type incus_shutdown_action = {VALUE_STRING, "Value must be shutdown or evacuate",
                                                        .choices = "shutdown evacuate"};
static const struct value_type rebalance_batch = {VALUE_INTEGER, "Value must be between 1 and 500", .min = 1,
                                                  .max = REBALANCE_BATCH_MAX};
static const struct value_type percentage = {VALUE_INTEGER, "Value must be between 0 and 100", .max = 100};
static const struct value_type shutdown_seconds = {VALUE_INTEGER, "Value must be between 1 and 1200", .min = 1,
                                                   .max = SHUTDOWN_EVACUATION_MAX_S};
static const struct value_type as_number = {VALUE_INTEGER, "Value must not be negative", .max = UINT32_MAX - 1};
static const struct value_type expiry = {VALUE_EXPIRY, "Invalid expiry expression"};
static const struct value_type login_expiry = {VALUE_STRING, .check = login_expiry_check};
static const struct value_type address = {VALUE_ADDRESS, .check = check_address};
static const struct value_type concrete_address = {VALUE_ADDRESS, .check = check_concrete};
static const struct value_type debug_address = {VALUE_ADDRESS, .check = check_debug_address};
static const struct value_type router_id = {VALUE_STRING, "Not an IPv4 address", ipv4_valid};
static const struct value_type ip_addresses = {VALUE_STRING, .check = check_addresses};
static const struct value_type http_header = {VALUE_STRING, "only printable ASCII characters are allowed in a header",
                                              is_printable};
static const struct value_type time_zone = {VALUE_STRING, .check = timezone_check};
static const struct value_type instance_type_list = {VALUE_STRING, .check = instance_types_check};
static const struct value_type scriptlet = {VALUE_SCRIPTLET};
static const struct value_type maas_key = {VALUE_STRING, "Value must have the form CONSUMER:TOKEN:SECRET", is_maas_key};
static const struct value_type http_url = {VALUE_STRING, .check = check_http_url};
static const struct value_type maas_machine = {
    VALUE_STRING, "Value must be a host name of letters, digits, hyphens and dots", host_name_valid};
static const struct value_type bridge_name = {
    VALUE_STRING, "Value must be an interface name of at most 15 letters, digits, hyphens, underscores and dots",
    plain_interface_name_valid};
static const struct value_type ovsdb_remotes = {VALUE_STRING, .check = check_ovsdb_remotes};
static const struct value_type pem_certificates = {VALUE_LINES, "Value must be a certificate in PEM format",
                                                   is_pem_certificate};
static const struct value_type pem_key = {VALUE_LINES, "Value must be an unencrypted private key in PEM format",
                                          is_pem_key};
static const struct value_type oidc_issuer = {VALUE_STRING, .check = oidc_issuer_check};
static const struct value_type oidc_word = {VALUE_STRING, .check = oidc_word_check};
static const struct value_type oidc_scopes = {VALUE_STRING, .check = oidc_scopes_check};
static const struct value_type oidc_tokens = {VALUE_STRING, "Value must be jwt or userinfo", .choices = "jwt userinfo"};
static const struct value_type backup_count = {VALUE_INTEGER, "Value must be between 1 and 1000", .min = 1,
                                               .max = 1000};
static const struct value_type backup_periods = {VALUE_INTEGER, "Value must be between 0 and 1000", .max = 1000};
static const struct value_type bucket_addressing = {VALUE_STRING, "Value must be path or virtual-host",
                                                    .choices = "path virtual-host"};
static const struct value_type backup_format = {VALUE_STRING, "Value must be archive or restic",
                                                .choices = "archive restic"};
static const struct value_type backup_directory = {VALUE_STRING, .check = bucket_directory_check};
static const struct value_type backup_bandwidth = {VALUE_STRING, .check = bucket_bandwidth_check};
static const struct value_type backup_percent = {VALUE_INTEGER, "Value must be between 1 and 100", .min = 1,
                                                 .max = 100};
static const struct value_type backup_schedule = {VALUE_STRING, .check = schedule_check_backups};
static const struct value_type bucket_name = {VALUE_STRING, .check = bucket_name_check};
static const struct value_type database_target = {VALUE_STRING, .check = target_reference_check};
static const struct value_type bucket_path = {VALUE_STRING, .check = bucket_path_check};
static const struct value_type bucket_word = {VALUE_STRING, .check = bucket_word_check};
static const struct value_type bucket_token = {VALUE_STRING, .check = bucket_token_check};
static const struct value_type bucket_secret = {VALUE_STRING, .check = bucket_secret_check};
static const struct value_type bucket_keys = {VALUE_STRING, .check = bucket_encryption_check};
static const struct value_type retired_keys = {VALUE_STRING, .check = bucket_encryption_keys_check};

static const struct value_type https_url = {VALUE_STRING, .check = check_https_url};
static const struct value_type acme_challenge = {VALUE_STRING, "Value must be HTTP-01 or DNS-01",
                                                 .choices = "HTTP-01 DNS-01"};
static const struct value_type acme_domains = {VALUE_STRING, .check = acme_domains_check};
static const struct value_type acme_email = {VALUE_STRING, .check = acme_email_check};
static const struct value_type acme_resolvers = {VALUE_STRING, .check = acme_resolvers_check};
static const struct value_type acme_variables = {VALUE_LINES, .check = acme_environment_check};
static const struct value_type plain_word = {VALUE_STRING, "Value must be printable ASCII without spaces", is_word};
static const struct value_type acme_mac_key = {VALUE_STRING, "Value must be URL-safe Base64 without padding",
                                               acme_token_valid};
static const struct value_type audit_size = {VALUE_STRING, "Value must be 0 or a size of at least 1MiB", is_audit_size};

static bool is_short_line(const char *value)
{
    return str_plain(value) && strlen(value) <= CLUSTER_NAME_BYTES_MAX;
}

static bool is_line(const char *value)
{
    return str_plain(value) && strlen(value) <= ALERT_VALUE_BYTES_MAX;
}

static const struct value_type alert_name = {VALUE_STRING, "Value must be one line of at most 100 bytes",
                                             is_short_line};
static const struct value_type alert_line = {VALUE_STRING, "Value must be one line of at most 4096 bytes", is_line};
static const struct value_type alert_url = {VALUE_STRING, .check = alert_url_check};
static const struct value_type alert_server = {VALUE_STRING, .check = alert_server_check};
static const struct value_type alert_address = {VALUE_STRING, .check = alert_address_check};
static const struct value_type alert_addresses = {VALUE_STRING, .check = alert_addresses_check};
static const struct value_type alert_type = {VALUE_STRING, "Value must be email, slack, ntfy, webhook or heartbeat",
                                             .choices = "email slack ntfy webhook heartbeat"};
static const struct value_type alert_security = {VALUE_STRING, "Value must be starttls, tls or none",
                                                 .choices = "starttls tls none"};
static const struct value_type alert_severity = {VALUE_STRING, "Value must be low, moderate or high",
                                                 .choices = "low moderate high"};
static const struct value_type alert_interval = {VALUE_INTEGER, "Value must be between 10 and 86400", .min = 10,
                                                 .max = 86400};

static const struct value_type cpu_flags = {
    VALUE_STRING, "Value must be CPU flags such as avx2, or phys-bits=N from 36 to 52, separated by commas",
    machine_hidden_flags_valid};

static const struct config_key server_rows[] = {
    {"acme.agree_tos", &server_boolean, "false", KEY_LIVE, "Agree to the ACME authority's terms of service.",
     .later = true},
    {"acme.ca_cert", &pem_certificates, NULL, KEY_LIVE,
     "Authority that signed the ACME server's own certificate, in PEM; by default the host's authorities.",
     .later = true},
    {"acme.ca_url", &https_url, "https://acme-v02.api.letsencrypt.org/directory", KEY_LIVE,
     "URL of the ACME authority's directory.", .later = true},
    {"acme.challenge", &acme_challenge, "HTTP-01", KEY_LIVE,
     "How the authority validates the domains: `HTTP-01` or `DNS-01`.", .later = true},
    {"acme.domain", &acme_domains, NULL, KEY_LIVE,
     "Domains of the ACME certificate, separated by commas; none is ordered if empty.", .later = true},
    {"acme.eab.hmac", &acme_mac_key, NULL, KEY_LIVE, "Key for an external account binding.", .later = true,
     .secrecy = KEY_SECRET},
    {"acme.eab.kid", &plain_word, NULL, KEY_LIVE, "Key ID for an external account binding.", .later = true},
    {"acme.email", &acme_email, NULL, KEY_LIVE, "E-mail address of the ACME account.", .later = true},
    {"acme.http.port", &address, ":80", KEY_LIVE,
     "Address on which every member answers HTTP-01 challenges during an order.", .later = true, .port = HTTP_PORT},
    {"acme.provider", &plain_word, NULL, KEY_LIVE, "DNS provider for DNS-01, as `lego dnshelp` names it.",
     .later = true},
    {"acme.provider.check_propagation", &server_boolean, "true", KEY_LIVE,
     "Wait until the domain's authoritative name servers have the DNS-01 record.", .later = true},
    {"acme.provider.environment", &acme_variables, NULL, KEY_LIVE,
     "Variables for the DNS provider, one `NAME=VALUE` in each line.", .later = true, .secrecy = KEY_SECRET},
    {"acme.provider.resolvers", &acme_resolvers, NULL, KEY_LIVE,
     "DNS servers with which the DNS-01 record is checked, separated by commas; by default the host's.", .later = true},
    {"alerts.cluster_name", &alert_name, "covey", KEY_LIVE, "Name of this cluster in the subjects of alerts.",
     .later = true},
    {"alerts.receiver.*.ca_cert", &pem_certificates, NULL, KEY_LIVE,
     "Authority that signed the receiver's certificate, in PEM; by default the host's authorities.", .later = true},
    {"alerts.receiver.*.from", &alert_address, NULL, KEY_LIVE, "Sender's address of the e-mails.", .later = true},
    {"alerts.receiver.*.interval", &alert_interval, "60", KEY_LIVE, "Seconds between two heartbeats.", .later = true},
    {"alerts.receiver.*.password", &alert_line, NULL, KEY_LIVE,
     "Password for the SMTP server, or for HTTP basic authentication.", .later = true, .secrecy = KEY_SECRET},
    {"alerts.receiver.*.security", &alert_security, NULL, KEY_LIVE,
     "Encryption of SMTP: `starttls`, `tls` or `none`; by default `tls` for port 465, and otherwise `starttls`.",
     .later = true},
    {"alerts.receiver.*.server", &alert_server, NULL, KEY_LIVE,
     "SMTP server, as `HOST[:PORT]`. The default port is 587, with `tls` 465, and with `none` 25.", .later = true},
    {"alerts.receiver.*.severity", &alert_severity, "low", KEY_LIVE,
     "Lowest severity that is sent: `low`, `moderate` or `high`.", .later = true},
    {"alerts.receiver.*.to", &alert_addresses, NULL, KEY_LIVE, "Addresses that get the e-mails, separated by commas.",
     .later = true},
    {"alerts.receiver.*.token", &plain_word, NULL, KEY_LIVE, "Bearer token for the receiver's URL.", .later = true,
     .secrecy = KEY_SECRET},
    {"alerts.receiver.*.type", &alert_type, NULL, KEY_LIVE,
     "Type of the receiver: `email`, `slack`, `ntfy`, `webhook` or `heartbeat`.", .later = true},
    {"alerts.receiver.*.url", &alert_url, NULL, KEY_LIVE,
     "URL of the webhook, the ntfy topic or the heartbeat. It is treated as a secret.", .later = true,
     .secrecy = KEY_SECRET},
    {"alerts.receiver.*.username", &alert_line, NULL, KEY_LIVE, "User name that belongs to the password.",
     .later = true},
    {"audit.journal", &server_boolean, "false", KEY_LIVE,
     "Also write audit records to the daemon's standard error, which is the journal under systemd.", .later = true},
    {"audit.max_size", &audit_size, "256MiB", KEY_LIVE, "Disk space for each member's audit log; 0 turns the log off.",
     .later = true},
    {"backups.compression_algorithm", &server_compression, "gzip", KEY_LIVE,
     "Compression of new backups: `none`, or a program with its options."},
    {"backups.concurrency", &backup_count, "1", KEY_LIVE,
     "Number of scheduled backups that each member runs at a time.", .later = true},
    {"backups.database.encrypted", &server_boolean, "true", KEY_LIVE,
     "Refuse to send the database to a target that does not encrypt.", .later = true},
    {"backups.database.keep", &backup_count, "7", KEY_LIVE, "Number of scheduled backups of the database to keep.",
     .later = true},
    {"backups.database.keep.daily", &backup_periods, "0", KEY_LIVE,
     "Also keep the last scheduled backup of the database from each of this many days.", .later = true},
    {"backups.database.keep.monthly", &backup_periods, "0", KEY_LIVE,
     "Also keep the last scheduled backup of the database from each of this many months.", .later = true},
    {"backups.database.keep.weekly", &backup_periods, "0", KEY_LIVE,
     "Also keep the last scheduled backup of the database from each of this many weeks.", .later = true},
    {"backups.database.schedule", &backup_schedule, "@daily", KEY_LIVE,
     "When to send the database to `backups.database.target`: an alias or a five-field cron expression.",
     .later = true},
    {"backups.database.target", &database_target, NULL, KEY_LIVE,
     "Name of the target that receives scheduled backups of the database; none are made if empty.", .later = true},
    {"backups.retired_keys.*", &retired_keys, NULL, KEY_LIVE,
     "Former encryption keys of the target with this name, which still decrypt its backups. covey adds each key that "
     "is replaced or removed, and `covey backup target edit --forget-retired-keys` deletes them.",
     .later = true, .secrecy = KEY_SECRET},
    {"backups.target.*.access_key", &bucket_word, NULL, KEY_LIVE, "Access key for the target's bucket.", .later = true},
    {"backups.target.*.addressing", &bucket_addressing, "path", KEY_LIVE,
     "Where requests name the bucket: `path` for `SERVER/BUCKET`, or `virtual-host` for `BUCKET.SERVER`.",
     .later = true},
    {"backups.target.*.bandwidth_limit", &backup_bandwidth, NULL, KEY_LIVE,
     "Highest speed of each upload and download, such as `10MiB` (per second) or `100Mbit`.", .later = true},
    {"backups.target.*.bucket", &bucket_name, NULL, KEY_LIVE, "Name of the target's S3 bucket, which must exist.",
     .later = true},
    {"backups.target.*.ca_cert", &pem_certificates, NULL, KEY_LIVE,
     "Authority that signed the S3 server's certificate, in PEM; by default the host's authorities.", .later = true},
    {"backups.target.*.directory", &backup_directory, NULL, KEY_LIVE,
     "Directory that holds the backups instead of a bucket. It must be mounted on every member, and prepared by `covey "
     "backup target add`.",
     .later = true},
    {"backups.target.*.encryption_key", &bucket_keys, NULL, KEY_LIVE,
     "Key that encrypts the target's backups, as 64 hexadecimal digits, or `none` for unencrypted backups. Required. "
     "Former keys may follow after commas.",
     .later = true, .secrecy = KEY_SECRET},
    {"backups.target.*.expire_superseded", &server_boolean, "false", KEY_LIVE,
     "Apply retention to the scheduled backups from before a rename, a move or a restore too. They then count as "
     "earlier backups of the present instance or volume.",
     .later = true},
    {"backups.target.*.format", &backup_format, "archive", KEY_LIVE,
     "Format of new backups: `archive` for complete files, or `restic` for incremental backups.", .later = true},
    {"backups.target.*.grace_period", &server_count, "60", KEY_LIVE,
     "Minutes that a scheduled backup may take before it is reported as missing.", .later = true},
    {"backups.target.*.path", &bucket_path, NULL, KEY_LIVE,
     "Subdirectory of the bucket or directory that holds the backups.", .later = true},
    {"backups.target.*.prune_schedule", &backup_schedule, "@weekly", KEY_LIVE,
     "When restic frees the space of deleted backups: an alias, a five-field cron expression, or `@never`.",
     .later = true},
    {"backups.target.*.region", &bucket_word, "us-east-1", KEY_LIVE, "Region of the target's bucket.", .later = true},
    {"backups.target.*.secret_key", &bucket_secret, NULL, KEY_LIVE, "Secret key for the target's bucket.",
     .later = true, .secrecy = KEY_SECRET},
    {"backups.target.*.session_token", &bucket_token, NULL, KEY_LIVE,
     "Session token, if the target's keys are temporary.", .later = true, .secrecy = KEY_SECRET},
    {"backups.target.*.url", &http_url, NULL, KEY_LIVE,
     "URL of the target's S3 server, without the bucket, such as `https://s3.example.net`.", .later = true},
    {"backups.target.*.verify_percent", &backup_percent, "10", KEY_LIVE,
     "Percentage of the data that each scheduled verification reads.", .later = true},
    {"backups.target.*.verify_schedule", &backup_schedule, "@weekly", KEY_LIVE,
     "When the backups are verified: an alias, a five-field cron expression, or `@never`.", .later = true},
    {"backups.unconfirmed_restore", &any_string, NULL, KEY_LIVE,
     "What `covey backup restore-cluster` has left for `covey backup confirm`. While it is set, no schedule runs and "
     "restored instances do not start automatically.",
     .later = true, .secrecy = KEY_SECRET},
    {"candid.api.key", &any_string, NULL, KEY_IGNORED, "Accepted but ignored (Candid)."},
    {"candid.api.url", &any_string, NULL, KEY_REFUSED, "Authentication by Candid."},
    {"candid.domains", &any_string, NULL, KEY_IGNORED, "Accepted but ignored (Candid)."},
    {"candid.expiry", &integer, "3600", KEY_IGNORED, "Accepted but ignored (Candid)."},
    {"cluster.evacuation_parallelism", &parallelism, "1", KEY_LIVE,
     "Number of instances that an evacuation, restore, rebalance or failover moves at a time; `cluster form` sets 4.",
     .later = true},
    {"cluster.healing_restore_delay", &server_count, "0", KEY_LIVE,
     "Seconds for which a healed member must be back before it is restored automatically; 0 disables this.",
     .later = true},
    {"cluster.healing_threshold", &server_count, "0", KEY_LIVE,
     "Seconds without contact after which an offline member is evacuated; 0 disables this."},
    {"cluster.https_address", &concrete_address, NULL, KEY_LIVE,
     "Address for cluster traffic; it cannot be changed here once the server is clustered.", .local = true},
    {"cluster.images_minimal_replica", &image_replicas, "3", KEY_LIVE,
     "Number of members that hold a copy of each image; -1 means all."},
    {"cluster.join_token_expiry", &expiry, "3H", KEY_LIVE, "Lifetime of a join token."},
    {"cluster.max_standby", &standby_count, "2", KEY_LIVE, "Maximum number of database stand-by members."},
    {"cluster.max_voters", &voter_count, "3", KEY_LIVE, "Maximum number of database voters."},
    {"cluster.offline_threshold", &offline_seconds, "20", KEY_LIVE,
     "Seconds without contact after which a member is offline."},
    {"cluster.rebalance.batch", &rebalance_batch, "1", KEY_LIVE,
     "Maximum number of instances that one scheduled rebalance moves.", .later = true},
    {"cluster.rebalance.cooldown", &expiry, "6H", KEY_LIVE,
     "Time for which scheduled rebalances leave an instance alone after they have tried to move it.", .later = true},
    {"cluster.rebalance.interval", &server_count, "0", KEY_LIVE,
     "Minutes between scheduled rebalances, which restart the containers that they move; 0 disables them.",
     .later = true},
    {"cluster.rebalance.threshold", &percentage, "20", KEY_LIVE,
     "Difference between the busiest and the least busy member, in percent, from which a scheduled rebalance moves "
     "instances.",
     .later = true},
    {"cluster.reboot_timeout", &server_count, "600", KEY_LIVE,
     "Seconds for which a member's announced reboot is no incident and causes no alert; 0 reports it at once.",
     .later = true},
    {"cluster.shutdown_action", &shutdown_action, "stop", KEY_LIVE,
     "What a member does with its instances when its host shuts down: `stop` them, or `evacuate` first and restore at "
     "the next boot.",
     .later = true},
    {"cluster.shutdown_evacuation_timeout", &shutdown_seconds, "600", KEY_LIVE,
     "Seconds that the evacuation at a shutdown may take, before the remaining instances are stopped.", .later = true},
    {"core.bgp_address", &address, NULL, KEY_LIVE, "Address on which this member speaks BGP.", .local = true,
     .port = BGP_PORT},
    {"core.bgp_asn", &as_number, "0", KEY_LIVE, "Autonomous system number of the cluster; 0 disables BGP."},
    {"core.bgp_routerid", &router_id, NULL, KEY_LIVE, "BGP router ID of this member, written as an IPv4 address.",
     .local = true},
    {"core.debug_address", &debug_address, NULL, KEY_REFUSED,
     "LXD's profiler for the Go runtime. Use `perf` to profile covey.", .local = true},
    {"core.dns_address", &address, NULL, KEY_LIVE,
     "Address on which network zones are served to secondary DNS servers.", .local = true, .port = DNS_PORT},
    {"core.https_address", &address, NULL, KEY_LIVE, "Address of the HTTPS API.", .local = true},
    {"core.https_allowed_credentials", &server_boolean, "false", KEY_LIVE,
     "Allow cross-origin requests to use the browser's client certificate (CORS)."},
    {"core.https_allowed_headers", &http_header, NULL, KEY_LIVE, "Headers allowed in cross-origin requests (CORS)."},
    {"core.https_allowed_methods", &http_header, NULL, KEY_LIVE, "Methods allowed in cross-origin requests (CORS)."},
    {"core.https_allowed_origin", &http_header, NULL, KEY_LIVE,
     "Origin whose web pages may use the API (CORS); `*` allows any. Requests and WebSockets from other origins are "
     "refused."},
    {"core.https_trusted_proxy", &ip_addresses, NULL, KEY_LIVE,
     "Comma-separated addresses of proxies that may send the client's address with the PROXY protocol."},
    {LOGIN_EXPIRY_KEY, &login_expiry, LOGIN_EXPIRY_DEFAULT, KEY_LIVE,
     "Lifetime of a browser login, from `1H` to `1y`; at most a day with OIDC. Lowering it shortens existing logins.",
     .later = true},
    {"core.metrics_address", &address, NULL, KEY_LIVE, "Address of a listener that serves only metrics.", .local = true,
     .port = METRICS_PORT},
    {"core.metrics_authentication", &server_boolean, "true", KEY_LIVE, "Require a trusted certificate for metrics."},
    {"core.proxy_http", &any_string, NULL, KEY_IGNORED, "Accepted but ignored: covey downloads only over HTTPS.",
     .secrecy = KEY_SECRET_WITH_LOGIN},
    {"core.proxy_https", &any_string, NULL, KEY_LIVE,
     "Proxy for image downloads, and for backup targets and alerts with HTTPS.", .secrecy = KEY_SECRET_WITH_LOGIN},
    {"core.proxy_ignore_hosts", &any_string, NULL, KEY_LIVE,
     "Comma-separated hosts that are reached without the proxy."},
    {"core.remote_token_expiry", &expiry, "7d", KEY_LIVE, "Lifetime of a client certificate token."},
    {"core.shutdown_action", &incus_shutdown_action, "shutdown", KEY_LIVE,
     "Incus's name for `cluster.shutdown_action`, with `shutdown` for `stop`. A member evacuates if either key says "
     "so.",
     .later = true},
    {"core.shutdown_timeout", &server_count, "5", KEY_LIVE, "Minutes to wait for operations at shutdown."},
    {"core.timezone", &time_zone, "UTC", KEY_LIVE,
     "Time zone of all schedules and dated names: an IANA name, or `host` for the zone of the leader's host.",
     .later = true},
    {"core.trust_ca_certificates", &server_boolean, "false", KEY_LIVE,
     "Trust clients whose certificate is signed by `server.ca`."},
    {"core.trust_password", &any_string, NULL, KEY_LIVE, "Password for clients to establish trust; stored hashed.",
     .secrecy = KEY_WRITE_ONLY, .hashed = true},
    {"images.auto_update_cached", &server_boolean, "true", KEY_LIVE, "Update cached images."},
    {"images.auto_update_interval", &server_count, "6", KEY_LIVE, "Hours between image updates; 0 disables them."},
    {"images.compression_algorithm", &server_compression, "gzip", KEY_LIVE,
     "Compression of new images: `none`, or a program with its options."},
    {"images.default_architecture", &server_architecture, NULL, KEY_LIVE, "Architecture preferred for images."},
    {"images.max_unpacked_size", &server_size, "64GiB", KEY_LIVE,
     "Limit on the files in the layers of an image from an OCI registry.", .later = true},
    {"images.remote_cache_expiry", &server_count, "10", KEY_LIVE, "Days until an unused cached image is deleted."},
    {"instances.placement.scriptlet", &scriptlet, NULL, KEY_LIVE,
     "Starlark scriptlet that chooses the member for an instance.", .later = true},
    {"instances.types", &instance_type_list, NULL, KEY_LIVE,
     "Additional instance types for `launch -t`: `small=c1-m2 aws:t4g.nano=c2-m0.5`.", .later = true},
    {"maas.api.key", &maas_key, NULL, KEY_LIVE, "API key for MAAS, as `CONSUMER:TOKEN:SECRET`.", .secrecy = KEY_SECRET},
    {"maas.api.url", &http_url, NULL, KEY_LIVE, "URL of the MAAS server, such as `http://192.0.2.1:5240/MAAS`."},
    {"maas.machine", &maas_machine, NULL, KEY_LIVE, "Name of this host in MAAS; by default the host's name.",
     .local = true},
    {"network.ovn.ca_cert", &pem_certificates, NULL, KEY_LIVE,
     "Authority that signed the certificates of OVN's databases, in PEM; by default `/etc/ovn/ovn-central.crt`.",
     .later = true},
    {"network.ovn.client_cert", &pem_certificates, NULL, KEY_LIVE,
     "Client certificate for `ssl:` connections to OVN, in PEM; by default `/etc/ovn/cert_host`.", .later = true},
    {"network.ovn.client_key", &pem_key, NULL, KEY_LIVE,
     "Private key of that client certificate, in PEM; by default `/etc/ovn/key_host`.", .later = true,
     .secrecy = KEY_SECRET},
    {"network.ovn.integration_bridge", &bridge_name, "br-int", KEY_LIVE,
     "Open vSwitch bridge that `ovn-controller` manages."},
    {"network.ovn.northbound_connection", &ovsdb_remotes, "unix:/var/run/ovn/ovnnb_db.sock", KEY_LIVE,
     "OVN's northbound database: `unix:PATH`, `tcp:HOST:PORT` or `ssl:HOST:PORT`; several are separated by commas."},
    {"oidc.audience", &oidc_word, NULL, KEY_LIVE,
     "Audience that clients request and that access tokens must have; by default a token must name a client ID.",
     .later = true},
    {"oidc.ca_cert", &pem_certificates, NULL, KEY_LIVE,
     "Authority that signed the provider's certificate, in PEM; by default the host's authorities.", .later = true},
    {"oidc.claim", &oidc_word, "email", KEY_LIVE, "Claim that is shown as the user's name.", .later = true},
    {"oidc.client.id", &oidc_word, NULL, KEY_LIVE, "Client ID at the provider.", .later = true},
    {"oidc.client.secret", &any_string, NULL, KEY_LIVE,
     "Secret of that client, if it has one. Only browser logins use it.", .secrecy = KEY_WRITE_ONLY, .later = true},
    {"oidc.device.client.id", &oidc_word, NULL, KEY_LIVE,
     "Client ID without a secret, for command-line logins; by default `oidc.client.id`.", .later = true},
    {"oidc.groups.claim", &oidc_word, NULL, KEY_LIVE,
     "Claim with the user's groups at the provider. Dots select nested claims, as in `realm_access.roles`.",
     .later = true},
    {"oidc.issuer", &oidc_issuer, NULL, KEY_LIVE,
     "URL of the OpenID Connect provider, exactly as in its tokens. With `oidc.client.id`, it enables OIDC.",
     .later = true},
    {"oidc.scopes", &oidc_scopes, "openid offline_access email profile", KEY_LIVE,
     "Scopes that clients request, separated by spaces or commas.", .later = true},
    {"oidc.tokens", &oidc_tokens, "jwt", KEY_LIVE,
     "How access tokens are verified: by their signature (`jwt`), or by asking the provider (`userinfo`), which does "
     "not check the audience.",
     .later = true},
    {"rbac.agent.private_key", &any_string, NULL, KEY_IGNORED, "Accepted but ignored (RBAC).", .secrecy = KEY_SECRET},
    {"rbac.agent.public_key", &any_string, NULL, KEY_IGNORED, "Accepted but ignored (RBAC)."},
    {"rbac.agent.url", &any_string, NULL, KEY_REFUSED, "Role-based access control."},
    {"rbac.agent.username", &any_string, NULL, KEY_IGNORED, "Accepted but ignored (RBAC)."},
    {"rbac.api.expiry", &integer, "3600", KEY_IGNORED, "Accepted but ignored (RBAC)."},
    {"rbac.api.key", &any_string, NULL, KEY_IGNORED, "Accepted but ignored (RBAC).", .secrecy = KEY_SECRET},
    {"rbac.api.url", &any_string, NULL, KEY_REFUSED, "Role-based access control."},
    {"rbac.expiry", &integer, "3600", KEY_IGNORED, "Accepted but ignored (RBAC)."},
    {"storage.backups_volume", &any_string, NULL, KEY_LIVE,
     "Custom volume that holds the member's backups, as POOL/VOLUME.", .local = true},
    {"storage.images_volume", &any_string, NULL, KEY_LIVE,
     "Custom volume that holds the member's image files, as POOL/VOLUME.", .local = true},
    USER_KEYS,
    {"vm.cpu.hidden_flags", &cpu_flags, NULL, KEY_NEXT_START,
     "Comma-separated CPU flags that this member treats as missing, so that machines can later move live to hosts "
     "without them. `phys-bits=N` lowers its number of address bits.",
     .local = true},
    {"vm.emulation", &server_boolean, "false", KEY_NEXT_START,
     "Run this member's virtual machines under software emulation instead of KVM. It is many times slower, and QEMU "
     "does not promise to isolate an emulated guest.",
     .local = true},
};
const struct key_table server_keys = {KEY_ROWS(server_rows)};

int server_key_explain(const struct value_type *type, const char *value, struct error *err)
{
    int64_t number = 0;
    if (type->kind == VALUE_INTEGER && parse_i64(value, INT64_MIN, INT64_MAX, &number) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "invalid integer");
    }
    if (type->kind == VALUE_INTEGER && number > type->max) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Value must not be greater than '%" PRId64 "'", type->max);
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "%s", type->rule);
}

int server_key_check(const char *name, const char *value, struct error *err)
{
    const struct config_key *key = NULL;
    bool on = true;
    switch (key_validate(&server_keys, NULL, name, value, &key, err)) {
    case KEY_VALID:
        return STATUS_OK;
    case KEY_UNKNOWN:
        return error_set(err, STATUS_INVALID_ARGUMENT, "unknown key");
    case KEY_CHECK_FAILED:
        return (int)err->code;
    case KEY_NOT_IMPLEMENTED: /* "false" asks for nothing, so it is accepted */
        return parse_bool(value, &on) == 0 && !on ? STATUS_OK
                                                  : error_set(err, STATUS_INVALID_ARGUMENT, "not implemented");
    default:
        return server_key_explain(key->type, value, err);
    }
}

/* Whether server_key_explain() already says which values are valid. */
static bool states_rule(const struct value_type *type, const char *value)
{
    int64_t number = 0;
    return type->kind == VALUE_INTEGER ? parse_i64(value, INT64_MIN, INT64_MAX, &number) == 0
                                       : type->kind != VALUE_BOOL && type->kind != VALUE_EXPIRY;
}

int server_key_hint(const char *name, const char *value, struct error *err)
{
    const struct config_key *key = NULL;
    const enum key_verdict verdict = key_validate(&server_keys, NULL, name, value, &key, ERROR_IGNORED);
    if (verdict == KEY_UNKNOWN) {
        return key_hint_name(&server_keys, NULL, name, err);
    }
    if (key->effect == KEY_REFUSED) {
        return peer_key_hint(&server_keys, NULL, name, err);
    }
    return verdict == KEY_BREAKS_RULE && !states_rule(key->type, value) ? key_hint_value(&server_keys, key, value, err)
                                                                        : (int)err->code;
}

bool server_key_is_secret(const char *name)
{
    return key_is_secret(key_find(&server_keys, NULL, name), NULL);
}

bool server_key_was_ignored(const char *name)
{
    return str_prefix(name, "maas.") || str_eq(name, "network.ovn.integration_bridge") ||
           str_eq(name, "network.ovn.northbound_connection");
}

/* ---- cluster members ---- */

static const struct value_type scheduler_mode = {VALUE_STRING, .choices = "all group manual"};
static const struct value_type mark = {VALUE_STRING, .choices = "true"};

static const struct config_key member_rows[] = {
    {"scheduler.instance", &scheduler_mode, "all", KEY_LIVE,
     "Which instances are placed on the member automatically: `all`, only those that target one of its groups "
     "(`group`), or none (`manual`)."},
    USER_KEYS,
    {"volatile.evacuate.shutdown", &mark, NULL, KEY_LIVE,
     "Set while a shutdown has evacuated the member. Unset it to keep the member evacuated after its boot."},
};
const struct key_table member_keys = {KEY_ROWS(member_rows)};

static int check_member_setting(const char *name, const char *value, struct error *err)
{
    const struct config_key *key = NULL;
    const enum key_verdict verdict = key_validate(&member_keys, NULL, name, value, &key, err);
    if (verdict == KEY_VALID) {
        return STATUS_OK;
    }
    error_set(err, STATUS_INVALID_ARGUMENT, "Invalid cluster configuration key \"%s\"%s", name,
              verdict == KEY_UNKNOWN ? "" : " value");
    if (verdict == KEY_UNKNOWN && key_is_local(&server_keys, name)) {
        return error_hint_shell(err, "it is a server key[: use \"config set %s=VALUE --target MEMBER\"]", name);
    }
    return verdict == KEY_UNKNOWN ? key_hint_name(&member_keys, NULL, name, err)
                                  : key_hint_value(&member_keys, key, value, err);
}

int member_key_check(const char *name, const char *value, struct error *err)
{
    return check_member_setting(name, value, err) == STATUS_OK ? STATUS_OK : error_field(err, "config.%s", name);
}
