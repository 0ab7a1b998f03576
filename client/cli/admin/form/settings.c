/* Reads the flags and the preseed file of `covey cluster form` into one set of settings. */
#include "addresses.h"
#include "form.h"
#include "passphrase.h"
#include "preseed_file.h"

#include "client/cli/core/command.h"
#include <limits.h>
#include <string.h>
#include <unistd.h>

/* ---- single values ---- */

int form_parse_member_address(const char *text, union ip_address *ip, struct error *err)
{
    if (!ip_parse(text, FORM_MEMBER_PORT, ip) || ip_is_wildcard(ip))
        return error_set(err, STATUS_INVALID_ARGUMENT, "\"%s\" is not a specific IP address with an optional port",
                         text);
    return STATUS_OK;
}

static int set_member_address(struct form *form, const char *text, struct error *err)
{
    union ip_address ip;
    if (form_parse_member_address(text, &ip, err))
        return (int)err->code;
    if (!own_address_find(&ip, NULL))
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s is not an address of this host", text);
    form->member_address = ip_text(&ip, ip_port(&ip), &form->arena);
    return STATUS_OK;
}

/* Returns the host name up to its first dot. */
static const char *short_host_name(struct form *form)
{
    char name[HOST_NAME_MAX + 1] = "";
    (void)gethostname(name, sizeof name - 1); /* an empty name is refused later */
    return arena_strndup(&form->arena, name, strcspn(name, "."));
}

static int read_passphrase_file(struct form *form, const char *path, struct error *err)
{
    struct buf text = {0};
    if (file_read(path, (size_t)PASSPHRASE_LENGTH_MAX * 2, &text, err) == STATUS_OK)
        form->passphrase = passphrase_normalize(text.data ? text.data : "", &form->arena, err);
    buf_free(&text);
    return form->passphrase ? STATUS_OK : error_prefix(err, "--passphrase-file");
}

/* ---- this host's part of the preseed ---- */

/* Selects by --name, else by host name, else by the only listed address that this host has. */
static const json_t *find_own_entry(struct form *form, struct error *err)
{
    const json_t *found = form_preseed_host(form->preseed, form->name), *host;
    size_t index, matches = 0;
    if (found)
        return found;
    json_array_foreach(json_object_get(form->preseed, "hosts"), index, host)
    {
        union ip_address ip;
        if (ip_parse(json_text(host, "address"), FORM_MEMBER_PORT, &ip) && own_address_find(&ip, NULL)) {
            found = host;
            matches++;
        }
    }
    if (matches == 1 && !cli_flag(form->cli, "form-name"))
        return found;
    error_set(err, STATUS_INVALID_ARGUMENT, "hosts: no entry is named \"%s\"; select this host's entry with --name",
              form->name);
    return NULL;
}

static int adopt_own_entry(struct form *form, struct error *err)
{
    const json_t *hosts = json_object_get(form->preseed, "hosts"), *first = json_array_get(hosts, 0);
    const json_t *own = find_own_entry(form, err);
    union ip_address ip;
    if (!own)
        return (int)err->code;
    form->name = json_text(own, "name");
    form->joining = own != first;
    form->first_name = json_text(first, "name");
    if (ip_parse(json_text(first, "address"), FORM_MEMBER_PORT, &ip))
        form->first_address = ip_text(&ip, FORM_PORT, &form->arena);
    form->disk = *json_text(own, "disk") ? json_text(own, "disk") : NULL;
    form->mirror = *json_text(own, "mirror") ? json_text(own, "mirror") : NULL;
    form->wipe = json_is_true(json_object_get(own, "wipe"));
    form->ceph_disks = json_incref(json_object_get(own, "ceph_disks"));
    form->ceph_wipe = json_is_true(json_object_get(own, "ceph_wipe"));
    form->ceph_network = json_string_value(json_object_get(json_object_get(form->preseed, "ceph"), "network"));
    form->storage_config = json_object_get(own, "storage_config");
    if (!json_object_get(form->storage_config, "source") &&
        form_preseed_disk_filter(form->preseed, &form->disk_filter, err))
        return (int)err->code;
    form->wants_lan = json_is_true(json_object_get(json_object_get(form->preseed, "network"), "lan"));
    form->expected = json_array_size(hosts);
    form->confirmed = true;
    if (json_object_get(own, "address") && set_member_address(form, json_text(own, "address"), err))
        return error_prefix(err, "address of \"%s\"", form->name);
    return STATUS_OK;
}

static int read_preseed(struct form *form, const char *path, struct error *err)
{
    struct buf text = {0};
    if (file_read(path, CLI_INPUT_BYTES_MAX, &text, err) == STATUS_OK)
        form->preseed = form_preseed_parse(text.data ? text.data : "", text.len, err);
    buf_free(&text);
    if (!form->preseed)
        return (int)err->code;
    if (json_object_get(form->preseed, "timeout"))
        form->wait_s = json_integer_value(json_object_get(form->preseed, "timeout"));
    const char *passphrase = json_string_value(json_object_get(form->preseed, "passphrase"));
    if (!passphrase == !form->passphrase)
        return error_set(err, STATUS_INVALID_ARGUMENT, "passphrase: give it either here or with --passphrase-file");
    if (passphrase)
        form->passphrase = passphrase_normalize(passphrase, &form->arena, err);
    if (!form->passphrase)
        return error_prefix(err, "passphrase");
    return adopt_own_entry(form, err);
}

/* ---- flags ---- */

/* Refuses the flags in the NULL-terminated list of IDs. */
static int refuse_flags(const struct cli *cli, const char *const *ids, const char *other, struct error *err)
{
    for (; *ids; ids++) {
        if (cli_flag(cli, *ids))
            return error_set(err, STATUS_INVALID_ARGUMENT, "--%s cannot be used with --%s", flag_find(*ids)->name,
                             other);
    }
    return STATUS_OK;
}

static int read_ceph_flags(struct form *form, struct error *err)
{
    const char *paths[CLI_FLAGS_MAX];
    const size_t count = cli_flag_list(form->cli, "ceph-disk", paths, CLI_FLAGS_MAX);
    form->ceph_wipe = cli_switch(form->cli, "ceph-wipe");
    form->ceph_network = cli_flag(form->cli, "ceph-network");
    form->ceph_disks = json_array();
    for (size_t i = 0; i < count; i++) {
        if (json_array_append_new(form->ceph_disks, json_string(paths[i])))
            return error_set(err, STATUS_INVALID_ARGUMENT, "--ceph-disk must be valid UTF-8");
    }
    if (form->ceph_network && !utf8_valid(form->ceph_network, strlen(form->ceph_network)))
        return error_set(err, STATUS_INVALID_ARGUMENT, "--ceph-network must be valid UTF-8");
    if (form->ceph_wipe && count == 0)
        return error_set(err, STATUS_INVALID_ARGUMENT, "--ceph-wipe requires --ceph-disk");
    return STATUS_OK;
}

static int read_flags(struct form *form, struct error *err)
{
    static const char *const first_host_only[] = {"expect", "print-preseed", "ceph-network", "form-lan", "xfs", NULL};
    const struct cli *cli = form->cli;
    const char *address = cli_flag(cli, "form-address"), *own = cli_flag(cli, "member-address");
    int64_t expected = 0;
    union ip_address ip;
    form->joining = cli_switch(cli, "form-join");
    form->confirmed = cli_switch(cli, "yes");
    form->disk = cli_flag(cli, "form-disk");
    form->mirror = cli_flag(cli, "form-mirror");
    form->wipe = cli_switch(cli, "wipe");
    form->wants_lan = cli_switch(cli, "form-lan");
    form->wants_xfs = cli_switch(cli, "xfs");
    if (form->joining && refuse_flags(cli, first_host_only, "join", err))
        return (int)err->code;
    if (read_ceph_flags(form, err))
        return (int)err->code;
    if ((form->wipe || form->mirror) && !form->disk)
        return error_set(err, STATUS_INVALID_ARGUMENT, "--%s requires --disk", form->wipe ? "wipe" : "mirror");
    if (cli_flag(cli, "expect") && parse_i64(cli_flag(cli, "expect"), 1, INT32_MAX, &expected))
        return error_set(err, STATUS_INVALID_ARGUMENT, "--expect must be a positive number of hosts");
    form->expected = (size_t)expected;
    if (member_name_check(form->name, err))
        return error_prefix(err, "Cannot use \"%s\" as this host's name; choose another with --name", form->name);
    if (own && set_member_address(form, own, err))
        return error_prefix(err, "--member-address");
    if (address && ip_resolve(address, FORM_PORT, &ip, err))
        return error_prefix(err, "--address");
    if (address && !form->joining && !own_address_find(&ip, NULL))
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "--address: %s is not an address of this host; to join that host, add --join", address);
    if (address)
        form->first_address = ip_text(&ip, ip_port(&ip), &form->arena);
    return STATUS_OK;
}

int form_read_settings(struct form *form, struct error *err)
{
    static const char *const in_preseed[] = {
        "form-join", "form-address", "member-address", "expect",   "form-disk",   "wipe", "print-preseed",
        "ceph-disk", "ceph-wipe",    "ceph-network",   "form-lan", "form-mirror", "xfs",  NULL};
    const struct cli *cli = form->cli;
    const char *preseed = cli_flag(cli, "form-preseed"), *passphrase_file = cli_flag(cli, "passphrase-file");
    form->name = cli_flag(cli, "form-name") ? cli_flag(cli, "form-name") : short_host_name(form);
    if (passphrase_file && read_passphrase_file(form, passphrase_file, err))
        return (int)err->code;
    if (!preseed)
        return read_flags(form, err);
    if (refuse_flags(cli, in_preseed, "preseed", err))
        return (int)err->code;
    return read_preseed(form, preseed, err) ? error_prefix(err, "Invalid preseed %s", preseed) : STATUS_OK;
}
