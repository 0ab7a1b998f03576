/* See network_names.h. The file of a standard bridge's NIC is called KEY.DEVICE, and holds
 * "HWADDR[,ADDRESS...][,LABEL]". The default project's NICs have a label only in the mode "managed". */
#include "network_names.h"

#include "proto/core/cleanup.h"
#include "server/agent/system/sysfs.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

enum { LINE_BYTES_MAX = 1024, DIGEST_DIGITS = 32 };

bool network__names_instances(const struct network *network)
{
    return str_eq(network__get(network, "dns.mode"), "managed");
}

static bool has_project(const char *key)
{
    return strchr(key, '_') != NULL;
}

/* Returns the key with the instance's name in lower case. The caller frees it. */
static char *fold_name(const char *key)
{
    char *folded = xstrdup(key);
    for (char *at = has_project(key) ? strrchr(folded, '_') : folded; *at != '\0'; at++) {
        *at = (char)tolower((unsigned char)*at);
    }
    return folded;
}

/* dnsmasq also offers the label as a host name. The underscores make it an invalid one, which DHCP clients ignore. */
void names__label(const char *key, char out[LABEL_BYTES])
{
    AUTO(free_memory) char *folded = fold_name(key);
    char digest[65];
    if (!has_project(key)) {
        snprintf(out, LABEL_BYTES, "%s", key);
        return;
    }
    sha256_hex(folded, strlen(folded), digest);
    snprintf(out, LABEL_BYTES, LABEL_PREFIX "%.*s_", DIGEST_DIGITS, digest);
}

/* dnsmasq ignores the name that a client sends if the client has a label. */
void names__add_label(const struct network *network, const char *key, struct buf *line)
{
    char label[LABEL_BYTES];
    names__label(key, label);
    if (has_project(key) || network__names_instances(network)) {
        buf_printf(line, ",%s", label);
    }
}

/* ---- all NICs of a standard bridge ---- */

static json_t *list_files(const struct network *network)
{
    AUTO(free_memory) char *path = xasprintf("%s/dnsmasq.hosts", network->dir);
    return sysfs_names("", path, "");
}

/* Returns NULL for another kind of file. The caller frees it. */
static char *key_of(const char *file)
{
    const char *dot = strrchr(file, '.');
    return dot != NULL && file[0] != '.' && file[0] != '@' ? xasprintf("%.*s", (int)(dot - file), file) : NULL;
}

/* Returns the names of the instances outside the default project, by their labels. */
static json_t *list_names(const struct network *network)
{
    json_auto_t *files = list_files(network);
    json_t *names = json_object();
    for (size_t i = 0; i < json_array_size(files); i++) {
        AUTO(free_memory) char *key = key_of(json_string_value(json_array_get(files, i)));
        if (key != NULL && has_project(key)) {
            AUTO(free_memory) char *folded = fold_name(key);
            char label[LABEL_BYTES];
            names__label(key, label);
            json_object_set_new(names, label, json_string(strrchr(folded, '_') + 1));
        }
    }
    return names;
}

void names__restore(const struct network *network, struct arena *arena, Covey__V1__ListNetworkLeasesResponse *list)
{
    json_auto_t *names = NULL;
    for (size_t i = 0; i < list->n_leases; i++) {
        Covey__V1__NetworkLease *lease = list->leases[i];
        if (str_prefix(lease->hostname, LABEL_PREFIX)) {
            names = names != NULL ? names : list_names(network);
            const char *name = json_string_value(json_object_get(names, lease->hostname));
            lease->hostname = arena_strdup(arena, name != NULL ? name : "");
        }
    }
}

/* A NIC from before 0.6 that has no name keeps the one that its guest sends, until its next start. */
static int update_file(const struct network *network, const char *file, bool *changed, struct error *err)
{
    AUTO(free_memory) char *path = xasprintf("%s/dnsmasq.hosts/%s", network->dir, file);
    AUTO(free_memory) char *key = key_of(file);
    struct buf present = {0};
    struct buf wanted = {0};
    char field[LINE_BYTES_MAX];
    int status = key != NULL ? file_read(path, LINE_BYTES_MAX, &present, err) : STATUS_OK;
    if (status == STATUS_OK && present.len > 0) {
        present.data[strcspn(present.data, "\n")] = '\0';
        for (const char *at = present.data; config__next_item(&at, field, sizeof field);) {
            if (strpbrk(field, ".:") != NULL) { /* an address; labels have neither */
                buf_printf(&wanted, "%s%s", wanted.len > 0 ? "," : "", field);
            }
        }
        if (wanted.len > 0 && (network__names_instances(network) || !str_eq(wanted.data, present.data))) {
            names__add_label(network, key, &wanted);
        }
    }
    if (wanted.len > 0 && !str_eq(wanted.data, present.data)) {
        buf_puts(&wanted, "\n");
        status = file_write_atomic(path, wanted.data, wanted.len, 0644, err);
        *changed = true;
    }
    buf_free(&wanted);
    buf_free(&present);
    return status;
}

int dns__follow_mode(const struct network *now, const struct network *before, struct error *err)
{
    json_auto_t *files = before != NULL ? list_files(now) : NULL;
    bool changed = false;
    int status = STATUS_OK;
    for (size_t i = 0; i < json_array_size(files) && status == STATUS_OK; i++) {
        status = update_file(now, json_string_value(json_array_get(files, i)), &changed, err);
    }
    if (changed) {
        dns__reload(now);
    }
    return status;
}
