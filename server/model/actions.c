/* See actions.h. tests/cluster/ha/action_types.py needs a case for each type that changes something. */
#include "actions.h"

#include "proto/core/cleanup.h"
#include "server/model/instances/oci_rules.h"

#include <stdcountof.h>
#include <string.h>

enum effect { CHANGES, SHOWS, OPENS_EDITOR };

/* In `usage`, {FIELD} is a field of the action, and [FIELD] is left out if it is NULL. {FIELD:WORD} has its own
 * placeholder, and {object} is an instance or POOL/VOLUME. --project, the settings, --target and the flags follow,
 * unless {flags} places the flags earlier. */
static const struct {
    const char *command, *usage;
    enum effect effect;
} types[ACTION_TYPE_END] = {
    [ACTION_ACKNOWLEDGE] = {"doctor --acknowledge", "{name}", CHANGES},
    [ACTION_ACL_EDIT] = {"network acl edit", "{name}", OPENS_EDITOR},
    [ACTION_ACL_RULE_ADD] = {"network acl rule add", "{name} ingress", CHANGES},
    [ACTION_ACME_RENEW] = {"acme renew", "", CHANGES},
    [ACTION_ADMIN_RECOVER] = {"admin recover", "", CHANGES},
    [ACTION_ADMIN_RESCUE] = {"admin cluster rescue", "", CHANGES},
    [ACTION_ALERT_SET] = {"alert set", "[name]", CHANGES},
    [ACTION_ALERT_TEST] = {"alert test", "[name]", CHANGES},
    [ACTION_BACKUP_CONFIRM] = {"backup confirm", "", CHANGES},
    [ACTION_BACKUP_CREATE] = {"backup create", "{backup_target} [object]", CHANGES},
    [ACTION_BACKUP_LIST] = {"backup list", "[backup_target] [object]", SHOWS},
    [ACTION_BACKUP_PRUNE] = {"backup prune", "{backup_target}", CHANGES},
    [ACTION_BACKUP_REHEARSE] = {"backup rehearse", "{backup_target} [object]", CHANGES},
    [ACTION_BACKUP_RESTORE] = {"backup restore", "{backup_target} [object] [name]", CHANGES},
    [ACTION_BACKUP_TARGET_ADD] = {"backup target add", "[backup_target]", CHANGES},
    [ACTION_BACKUP_TARGET_EDIT] = {"backup target edit", "{backup_target}", CHANGES},
    [ACTION_BACKUP_VERIFY] = {"backup verify", "{backup_target} [object]", CHANGES},
    [ACTION_BRIDGE_CONFIG] = {"admin bridge-config", "[name]", SHOWS},
    [ACTION_CEPH_ADD] = {"ceph add", "{member}=DISK", CHANGES},
    [ACTION_CEPH_ADD_CEPHFS] = {"ceph add-cephfs", "", CHANGES},
    [ACTION_CEPH_REMOVE] = {"ceph remove", "{name}", CHANGES},
    [ACTION_CEPH_REMOVE_HOST] = {"ceph remove-host", "{member}", CHANGES},
    [ACTION_CEPH_REPLACE] = {"ceph replace", "{name} NEW-DISK", CHANGES},
    [ACTION_CEPH_STATUS] = {"ceph status", "", SHOWS},
    [ACTION_CLUSTER_EVACUATE] = {"cluster evacuate", "{member}", CHANGES},
    [ACTION_CLUSTER_FORM] = {"cluster form", "", CHANGES},
    [ACTION_CLUSTER_GIVE_UP] = {"cluster give-up", "{member} {object}", CHANGES},
    [ACTION_CLUSTER_REBOOT] = {"cluster reboot", "[member]", CHANGES},
    [ACTION_CLUSTER_REMOVE] = {"cluster remove", "{flags} [member]", CHANGES},
    [ACTION_CLUSTER_RESTORE] = {"cluster restore", "{member}", CHANGES},
    [ACTION_CLUSTER_RESUME_FAILOVER] = {"cluster resume-failover", "{member}", CHANGES},
    [ACTION_CLUSTER_UPDATE_CERTIFICATE] = {"cluster update-certificate", "CERT KEY", CHANGES},
    [ACTION_CLUSTER_WHAT_IF] = {"cluster what-if", "{member}", SHOWS},
    [ACTION_CONFIG_DEVICE_ADD] = {"config device add", "{instance} {part} none", CHANGES},
    [ACTION_CONFIG_DEVICE_OVERRIDE] = {"config device override", "{instance} {part}", CHANGES},
    [ACTION_CONFIG_DEVICE_REMOVE] = {"config device remove", "{instance} {part}", CHANGES},
    [ACTION_CONFIG_DEVICE_SET] = {"config device set", "{instance} {part:NIC}", CHANGES},
    [ACTION_CONFIG_EDIT] = {"config edit", "{instance}", OPENS_EDITOR},
    [ACTION_CONFIG_SET] = {"config set", "[instance]", CHANGES},
    [ACTION_CONFIG_SHOW] = {"config show", "[instance]", SHOWS},
    [ACTION_CONFIG_UNSET] = {"config unset", "[instance] {part}", CHANGES},
    [ACTION_CONSOLE] = {"console", "{instance}", SHOWS},
    [ACTION_DELETE] = {"delete", "{instance}[/name]", CHANGES},
    [ACTION_DOCTOR] = {"doctor", "", SHOWS},
    [ACTION_EXPORT] = {"export", "{instance} {instance}.tar.gz", SHOWS},
    [ACTION_FILE_PULL] = {"file pull", "{instance}/PATH .", SHOWS},
    [ACTION_FORWARD_EDIT] = {"network forward edit", "{name} {part}", OPENS_EDITOR},
    [ACTION_IMAGE_DELETE] = {"image delete", "{name}", CHANGES},
    [ACTION_INFO] = {"info", "[instance]", SHOWS},
    [ACTION_LOAD_BALANCER_EDIT] = {"network load-balancer edit", "{name} {part}", OPENS_EDITOR},
    [ACTION_LOAD_BALANCER_INFO] = {"network load-balancer info", "{name} {part}", SHOWS},
    [ACTION_LOAD_BALANCER_LIST] = {"network load-balancer list", "{name}", SHOWS},
    [ACTION_LOGS] = {"logs", "{instance}", SHOWS},
    [ACTION_MOVE] = {"move", "{instance} {flags}", CHANGES},
    [ACTION_NETWORK_DELETE] = {"network delete", "{name}", CHANGES},
    [ACTION_NETWORK_SET] = {"network set", "{name:NETWORK}", CHANGES},
    [ACTION_NETWORK_SHOW] = {"network show", "{name}", SHOWS},
    [ACTION_NETWORK_UNSET] = {"network unset", "{name} {part}", CHANGES},
    [ACTION_OPERATION_DELETE] = {"operation delete", "{name}", CHANGES},
    [ACTION_OPERATION_LIST] = {"operation list", "", SHOWS},
    [ACTION_PROFILE_EDIT] = {"profile edit", "{name}", OPENS_EDITOR},
    [ACTION_PROFILE_SET] = {"profile set", "{name}", CHANGES},
    [ACTION_PROFILE_UNSET] = {"profile unset", "{name} {part}", CHANGES},
    [ACTION_PROJECT_SET] = {"project set", "{name}", CHANGES},
    [ACTION_PROTECT] = {"protect", "[instance]", CHANGES},
    [ACTION_REPLICA_LIST] = {"replica list", "", SHOWS},
    [ACTION_REPLICA_PROMOTE] = {"replica promote", "{instance}", CHANGES},
    [ACTION_REPLICA_UPDATE] = {"replica update", "{flags} {instance}", CHANGES},
    [ACTION_REPLICA_VERIFY] = {"replica verify", "{instance}", CHANGES},
    [ACTION_RESTART] = {"restart", "{instance}", CHANGES},
    [ACTION_SNAPSHOT_RESTORE] = {"snapshot restore", "{instance} {name}", CHANGES},
    [ACTION_START] = {"start", "{instance}", CHANGES},
    [ACTION_STATUS] = {"status", "", SHOWS},
    [ACTION_STOP] = {"stop", "{flags} {instance}", CHANGES},
    [ACTION_STORAGE_CREATE] = {"storage create", "{pool} DRIVER", CHANGES},
    [ACTION_STORAGE_DELETE] = {"storage delete", "{pool}", CHANGES},
    [ACTION_STORAGE_INFO] = {"storage info", "{pool}", SHOWS},
    [ACTION_STORAGE_LIST] = {"storage list", "", SHOWS},
    [ACTION_STORAGE_SET] = {"storage set", "{pool}", CHANGES},
    [ACTION_STORAGE_SHOW] = {"storage show", "{pool}", SHOWS},
    [ACTION_TRUST_REMOVE] = {"config trust remove", "{name}", CHANGES},
    [ACTION_UNEXPOSE] = {"unexpose", "{instance}", CHANGES},
    [ACTION_UNPAUSE] = {"resume", "{instance}", CHANGES},
    [ACTION_VOLUME_DELETE] = {"storage volume delete", "{pool} {volume}[/name]", CHANGES},
    [ACTION_VOLUME_EXPORT] = {"storage volume export", "{pool} {volume} {volume}.tar.gz", SHOWS},
    [ACTION_VOLUME_FILE_PULL] = {"storage volume file pull", "{pool} {volume}/PATH .", SHOWS},
    [ACTION_VOLUME_RESTORE] = {"storage volume restore", "{pool} {volume} {name}", CHANGES},
    [ACTION_WARNING_DELETE] = {"warning delete", "{name}", CHANGES},
    [ACTION_WARNING_LIST] = {"warning list", "--all -c SomF", SHOWS},
    [ACTION_ZONE_RECORD_DELETE] = {"network zone record delete", "{name} {part:RECORD}", CHANGES},
    [ACTION_ZONE_RECORD_EDIT] = {"network zone record edit", "{name} {part:RECORD}", OPENS_EDITOR},
    [ACTION_ZONE_RECORD_LIST] = {"network zone record list", "{name}", SHOWS},
};

const char *shell_word(const char *text, struct arena *arena)
{
    json_t *words = json_pack("[o]", json_stringn_nocheck(text, strlen(text)));
    AUTO(free_memory) char *word = command_join(words, 0);
    json_decref(words);
    return arena_strdup(arena, word);
}

/* NULL if the value is. */
static const char *word_for(const char *value, const char *placeholder, struct arena *arena)
{
    if (value == NULL) {
        return NULL;
    }
    return *value == '\0' ? placeholder : shell_word(value, arena);
}

static const char *object_word(const struct advised_action *action, struct arena *arena)
{
    if (action->volume == NULL) {
        return word_for(action->instance, "NAME", arena);
    }
    return shell_word(arena_printf(arena, "%s/%s", action->pool, action->volume), arena);
}

static char *next_word(const char **words, struct arena *arena)
{
    if (str_empty(*words)) {
        return NULL;
    }
    char *word = arena_strndup(arena, *words, strcspn(*words, " "));
    *words += strlen(word) + strspn(*words + strlen(word), " ");
    return word;
}

static const char *flag_words(const char *flags, struct arena *arena)
{
    const char *words = "";
    for (const char *flag = next_word(&flags, arena); flag != NULL; flag = next_word(&flags, arena)) {
        const size_t length = strcspn(flag, "=");
        words = arena_printf(arena, "%s%s--%.*s", words, *words != '\0' ? " " : "", (int)length, flag);
        if (flag[length] != '\0') {
            words = arena_printf(arena, "%s %s", words, shell_word(flag + length + 1, arena));
        }
    }
    return words;
}

static const char *field_word(const struct advised_action *action, char *field, struct arena *arena)
{
    char *placeholder = field;
    strsep(&placeholder, ":");
    const struct {
        const char *field, *value, *placeholder;
    } fields[] = {{"instance", action->instance, "NAME"},
                  {"pool", action->pool, "POOL"},
                  {"volume", action->volume, "VOLUME"},
                  {"member", action->member, "MEMBER"},
                  {"backup_target", action->backup_target, "TARGET"},
                  {"name", action->name, "NAME"},
                  {"part", action->part, "PART"}};
    for (size_t i = 0; i < countof(fields); i++) {
        if (str_eq(fields[i].field, field)) {
            return word_for(fields[i].value, placeholder != NULL ? placeholder : fields[i].placeholder, arena);
        }
    }
    return str_eq(field, "flags") ? flag_words(action->flags, arena) : object_word(action, arena);
}

/* Replaces the fields in one word of a usage. */
static const char *fill_word(const struct advised_action *action, const char *word, struct arena *arena)
{
    const size_t start = strcspn(word, "{[");
    if (word[start] == '\0') {
        return word;
    }
    const bool has_slash = word[start + 1] == '/';
    const char *field = word + start + 1 + has_slash;
    const size_t length = strcspn(field, "}]");
    const char *value = field_word(action, arena_strndup(arena, field, length), arena);
    if (value == NULL && word[start] == '{') {
        value = "NAME";
    }
    return arena_printf(arena, "%.*s%s%s%s", (int)start, word, has_slash && value != NULL ? "/" : "",
                        value != NULL ? value : "", fill_word(action, field + length + 1, arena));
}

static void add_word(struct buf *line, const char *word)
{
    if (!str_empty(word)) {
        buf_printf(line, " %s", word);
    }
}

char *action_command_line(const struct advised_action *action, struct arena *arena)
{
    covey_assert(action->type > ACTION_NONE && action->type < ACTION_TYPE_END);
    const char *usage = types[action->type].usage, *rest = usage;
    AUTO(buf_free) struct buf line = {0};
    buf_printf(&line, "covey %s", types[action->type].command);
    for (const char *word = next_word(&rest, arena); word != NULL; word = next_word(&rest, arena)) {
        add_word(&line, fill_word(action, word, arena));
    }
    if (!str_empty(action->project) && !str_eq(action->project, "default")) {
        buf_printf(&line, " --project %s", shell_word(action->project, arena));
    }
    for (size_t i = 0; i < ACTION_SETTINGS_MAX && action->config[i].key != NULL; i++) {
        const struct action_setting *one = &action->config[i];
        buf_printf(&line, " %s=%s", word_for(one->key, "KEY", arena),
                   one->placeholder != NULL ? one->placeholder : word_for(one->value, "", arena));
    }
    if (action->member != NULL && strstr(usage, "member") == NULL) {
        buf_printf(&line, " --target %s", word_for(action->member, "MEMBER", arena));
    }
    if (strstr(usage, "{flags}") == NULL) {
        add_word(&line, flag_words(action->flags, arena));
    }
    return arena_strdup(arena, line.data);
}

static char *copy(const char *text, struct arena *arena)
{
    return arena_strdup(arena, text != NULL ? text : "");
}

Covey__V1__AdvisedAction *action_message(const struct advised_action *action, struct arena *arena)
{
    const bool needs_project = !str_empty(action->instance) || !str_empty(action->volume);
    Covey__V1__AdvisedAction *out = arena_alloc(arena, sizeof *out);
    covey__v1__advised_action__init(out);
    out->command_line = action_command_line(action, arena);
    out->command = (char *)types[action->type].command;
    out->project = copy(needs_project && str_empty(action->project) ? "default" : action->project, arena);
    out->instance = copy(action->instance, arena);
    out->pool = copy(action->pool, arena);
    out->volume = copy(action->volume, arena);
    out->member = copy(action->member, arena);
    out->backup_target = copy(action->backup_target, arena);
    out->name = copy(action->name, arena);
    out->part = copy(action->part, arena);
    const char *flags = action->flags;
    for (char *flag = next_word(&flags, arena); flag != NULL; flag = next_word(&flags, arena)) {
        out->flags = arena_grow(arena, out->flags, out->n_flags, sizeof(void *));
        out->flags[out->n_flags++] = flag;
    }
    for (size_t i = 0; i < ACTION_SETTINGS_MAX && !str_empty(action->config[i].key); i++) {
        Covey__V1__AdvisedAction__ConfigEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__v1__advised_action__config_entry__init(entry);
        entry->key = copy(action->config[i].key, arena);
        entry->value = copy(action->config[i].value, arena);
        out->config = arena_grow(arena, out->config, out->n_config, sizeof(void *));
        out->config[out->n_config++] = entry;
    }
    return out;
}

enum action_type action_type_of(const Covey__V1__AdvisedAction *message)
{
    for (enum action_type type = ACTION_NONE + 1; type < ACTION_TYPE_END; type++) {
        if (str_eq(types[type].command, message->command)) {
            return type;
        }
    }
    return ACTION_NONE;
}
