/* See cluster_group_keys.h. */
#include "cluster_group_keys.h"

#include "key_hints.h"
#include "proto/core/hint.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

#define CPU_PREFIX "instances.vm.cpu."
#define LOWER_CASE_WORD "abcdefghijklmnopqrstuvwxyz0123456789._-"

enum { NAME_BYTES_MAX = 255, VALUE_BYTES_MAX = 64 * 1024, MODEL_BYTES_MAX = 64, FLAGS_BYTES_MAX = 4096 };

int group_name_check(const char *name, struct error *err)
{
    static const struct {
        const char *bytes, *what;
    } refused[] = {{"/", "slashes"}, {" ", "spaces"}, {"_", "underscores"}, {"'\"", "quotes"}};
    if (str_empty(name)) {
        return error_invalid(err, "name", "No name provided");
    }
    if (strlen(name) > NAME_BYTES_MAX) {
        return error_invalid(err, "name", "Cluster group names may not be longer than %d bytes", NAME_BYTES_MAX);
    }
    for (size_t i = 0; i < countof(refused); i++) {
        if (strpbrk(name, refused[i].bytes) != NULL) {
            return error_invalid(err, "name", "Cluster group names may not contain %s", refused[i].what);
        }
    }
    if (!str_plain(name)) {
        return error_invalid(err, "name", "Cluster group names may not contain control characters");
    }
    if (name[0] == '@') { /* it marks groups where a member's name may stand, too */
        return error_invalid(err, "name", "Cluster group names may not begin with \"@\"");
    }
    if (strcmp(name, "*") == 0) {
        return error_invalid(err, "name", "Reserved cluster group name");
    }
    if (strcmp(name, ".") == 0 || strcmp(name, "..") == 0) {
        return error_invalid(err, "name", "Invalid cluster group name \"%s\"", name);
    }
    return STATUS_OK;
}

static bool is_flag_list(const char *value)
{
    return strlen(value) <= FLAGS_BYTES_MAX && value[0] != ',' && strstr(value, ",,") == NULL &&
           strspn(value, LOWER_CASE_WORD "+,") == strlen(value);
}

static bool is_model(const char *value)
{
    return strlen(value) <= MODEL_BYTES_MAX &&
           strspn(value, LOWER_CASE_WORD "ABCDEFGHIJKLMNOPQRSTUVWXYZ") == strlen(value);
}

static const struct value_type model = {VALUE_STRING, .accepts = is_model};
static const struct value_type flag_list = {VALUE_STRING, .accepts = is_flag_list};

static const struct config_key rows[] = {
    {CPU_PREFIX "*.baseline", &model, NULL, KEY_NEXT_START,
     "A CPU model of QEMU, such as `Haswell-v4`. The group's virtual machines get only its flags, as far as the "
     "members have them. `*` is an architecture; only `x86_64` has an effect."},
    {CPU_PREFIX "*.flags", &flag_list, NULL, KEY_NEXT_START,
     "Flags that are added to the baseline, or with `-` removed, separated by commas. `auto` gives all flags that the "
     "members have in common."},
    USER_KEYS,
};
const struct key_table cluster_group_keys = {KEY_ROWS(rows), .name_bytes_max = NAME_BYTES_MAX,
                                             .value_bytes_max = VALUE_BYTES_MAX};

/* An alias such as "amd64" is refused, so that each setting has only one key. */
static int check_architecture(const char *name, struct error *err)
{
    const char *start = name + strlen(CPU_PREFIX);
    char *architecture = xasprintf("%.*s", (int)(strrchr(name, '.') - start), start);
    const int id = architecture_id(architecture);
    const bool canonical = id != 0 && str_eq(architecture, architecture_name(id));
    free(architecture);
    if (canonical) {
        return STATUS_OK;
    }
    error_set(err, STATUS_INVALID_ARGUMENT, "Invalid architecture in the cluster group configuration key \"%s\"", name);
    return architecture_hint(err);
}

static int check_setting(const char *name, const char *value, struct error *err)
{
    const struct config_key *key = NULL;
    const enum key_verdict verdict = key_validate(&cluster_group_keys, NULL, name, value, &key, err);
    if (verdict == KEY_VALID) {
        return str_prefix(name, CPU_PREFIX) ? check_architecture(name, err) : STATUS_OK;
    }
    error_set(err, STATUS_INVALID_ARGUMENT, "Invalid cluster group configuration key \"%.255s\"%s", name,
              verdict == KEY_UNKNOWN ? "" : " value");
    if (verdict == KEY_UNKNOWN) {
        return key_hint_name(&cluster_group_keys, NULL, name, err);
    }
    return verdict == KEY_TOO_LONG ? error_hint(err, "use at most %d bytes", VALUE_BYTES_MAX)
                                   : key_hint_value(&cluster_group_keys, key, value, err);
}

int cluster_group_key_check(const char *name, const char *value, struct error *err)
{
    return check_setting(name, value, err) == STATUS_OK ? STATUS_OK : error_field(err, "config.%s", name);
}
