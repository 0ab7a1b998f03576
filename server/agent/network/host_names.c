/* See host_names.h. */
#include "host_names.h"

#include "network_private.h"
#include "proto/core/passing.h"

#include <arpa/inet.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#define BLANKS " \t\r"

enum { HOSTS_BYTES_MAX = 64 << 20 };

static bool is_loopback(const char *text)
{
    struct in_addr ipv4;
    struct in6_addr ipv6;
    if (inet_pton(AF_INET, text, &ipv4) == 1) {
        return ntohl(ipv4.s_addr) >> IN_CLASSA_NSHIFT == IN_LOOPBACKNET;
    }
    return inet_pton(AF_INET6, text, &ipv6) == 1 && memcmp(&ipv6, &in6addr_loopback, sizeof ipv6) == 0;
}

static bool first_labels_match(const char *name, const char *other)
{
    const size_t length = strcspn(name, ".");
    return length == strcspn(other, ".") && strncasecmp(name, other, length) == 0;
}

static void filter_line(char *line, const char *hostname, struct buf *out)
{
    char *save = NULL;
    line[strcspn(line, "#")] = '\0';
    const char *address = strtok_r(line, BLANKS, &save);
    if (address == NULL) {
        return;
    }
    const bool hides = is_loopback(address) && !first_labels_match(hostname, "localhost");
    size_t kept = 0;
    for (const char *name = strtok_r(NULL, BLANKS, &save); name != NULL; name = strtok_r(NULL, BLANKS, &save)) {
        if (!hides || !first_labels_match(name, hostname)) {
            buf_printf(out, "%s %s", kept == 0 ? address : "", name);
            kept++;
        }
    }
    if (kept > 0) {
        buf_puts(out, "\n");
    }
}

void host_names__filter(const char *text, const char *hostname, struct buf *out)
{
    char *copy = xstrdup(text), *save = NULL;
    for (char *line = strtok_r(copy, "\n", &save); line != NULL; line = strtok_r(NULL, "\n", &save)) {
        filter_line(line, hostname, out);
    }
    free(copy);
}

bool host_names__read_raw_option(const struct network *network, const char *option, struct buf *values)
{
    const char *raw = network__get(network, "raw.dnsmasq");
    char *copy = xstrdup(raw != NULL ? raw : ""), *save = NULL;
    bool found = false;
    for (char *line = strtok_r(copy, "\n", &save); line != NULL; line = strtok_r(NULL, "\n", &save)) {
        line[strcspn(line, "#")] = '\0';
        char *rest = NULL;
        if (!str_eq(strtok_r(line, BLANKS "=", &rest), option)) {
            continue;
        }
        found = true;
        for (const char *value; values != NULL && (value = strtok_r(NULL, BLANKS "=,\"", &rest)) != NULL;) {
            buf_printf(values, "%s,", value);
        }
    }
    free(copy);
    return found;
}

void host_names__write(const struct network *network)
{
    struct buf text = {0}, served = {0};
    struct error err = ERROR_INIT;
    char hostname[HOST_NAME_MAX + 1] = "";
    char *path = xasprintf("%s/" HOST_NAMES_FILE, network->dir);
    /* dnsmasq would apply no-hosts only to the original file. */
    int status = host_names__read_raw_option(network, "no-hosts", NULL)
                     ? STATUS_OK
                     : file_read("/etc/hosts", HOSTS_BYTES_MAX, &text, &err);
    if (status == STATUS_OK || status == STATUS_NOT_FOUND) {
        const bool named = gethostname(hostname, sizeof hostname) == 0;
        host_names__filter(text.len > 0 ? text.data : "", named ? hostname : "localhost", &served);
        status = file_write_passing(path, served.len > 0 ? served.data : "", served.len, 0644, &err);
    }
    if (status != STATUS_OK) {
        log_warn("network.dns", "network=%s error=\"%s\"", network->name, err.text);
    }
    free(path);
    buf_free(&served);
    buf_free(&text);
}
