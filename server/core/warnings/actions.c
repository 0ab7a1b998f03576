/* See actions.h. */
#include "actions.h"

#include "server/model/conditions.h"
#include "server/model/culprits.h"
#include "server/model/instances/oci_rules.h"
#include "server/model/keys/key_table.h"

#include <stdcountof.h>
#include <string.h>

#define COMMAND_BEGIN "\"covey "
#define PLACEHOLDERS "ADDRESS DRIVER INTERFACE KEY MEMBER NAME NEW-DISK PATH PROJECT SIZE TARGET URL VALUE"

typedef Covey__V1__AdvisedAction Action;

enum argument {
    NO_ARGUMENT,
    INSTANCE,      /* perhaps with /SNAPSHOT */
    INSTANCE_FILE, /* INSTANCE/PATH */
    POOL,
    VOLUME, /* like INSTANCE */
    VOLUME_FILE,
    OBJECT, /* INSTANCE or POOL/VOLUME */
    MEMBER,
    TARGET,
    NAME,
    IGNORED,
};
enum { ARGUMENTS_MAX = 3 };

/* A command with further arguments than these gets no action. KEY=VALUE counts as one only if `sets_keys` is false. */
static const struct command {
    const char *words;
    enum argument arguments[ARGUMENTS_MAX];
    bool sets_keys;
} commands[] = {
    {"acme renew"},
    {"alert test", {NAME}},
    {"backup confirm"},
    {"backup create", {TARGET, OBJECT}},
    {"backup list", {TARGET}},
    {"backup prune", {TARGET}},
    {"backup rehearse", {TARGET, OBJECT}},
    {"backup restore", {TARGET, OBJECT}},
    {"backup verify", {TARGET}},
    {"ceph remove", {NAME}},
    {"ceph remove-host", {MEMBER}},
    {"ceph status"},
    {"cluster evacuate", {MEMBER}},
    {"cluster form"},
    {"cluster give-up", {MEMBER, OBJECT}},
    {"cluster reboot", {MEMBER}},
    {"cluster remove", {MEMBER}},
    {"cluster restore", {MEMBER}},
    {"cluster resume-failover", {MEMBER}},
    {"cluster update-certificate"},
    {"cluster what-if", {MEMBER}},
    {"config set", {INSTANCE}, true},
    {"console", {INSTANCE}},
    {"delete", {INSTANCE}},
    {"file pull", {INSTANCE_FILE, IGNORED}},
    {"image delete", {NAME}},
    {"info", {INSTANCE}},
    {"logs", {INSTANCE}},
    {"move", {INSTANCE}},
    {"network delete", {NAME}},
    {"network set", {NAME}, true},
    {"network show", {NAME}},
    {"operation delete", {NAME}},
    {"operation list"},
    {"project set", {NAME}, true},
    {"protect", {INSTANCE}},
    {"replica promote", {INSTANCE}},
    {"replica update", {INSTANCE}},
    {"replica verify", {INSTANCE}},
    {"restart", {INSTANCE}},
    {"start", {INSTANCE}},
    {"stop", {INSTANCE}},
    {"storage create", {POOL, IGNORED}, true},
    {"storage delete", {POOL}},
    {"storage info", {POOL}},
    {"storage list"},
    {"storage set", {POOL}, true},
    {"storage show", {POOL}},
    {"storage volume delete", {POOL, VOLUME}},
    {"storage volume file pull", {POOL, VOLUME_FILE, IGNORED}},
    {"warning ack", {NAME}},
    {"warning list", {IGNORED, IGNORED}},
};

struct reading {
    struct arena *arena;
    const struct command *command;
    struct named_object object; /* that the advice is about */
    Action *action;
    size_t arguments; /* that have been read */
};

static const struct command *find_command(const char *line)
{
    for (size_t i = 0; i < countof(commands); i++) {
        const size_t length = strlen(commands[i].words);
        if (str_prefix(line, commands[i].words) && (line[length] == ' ' || line[length] == '\0')) {
            return &commands[i];
        }
    }
    return NULL;
}

static char *read_value(const char *word, struct arena *arena)
{
    return arena_strdup(arena, words_contain(PLACEHOLDERS, word) ? "" : word);
}

/* Returns the text before the first slash. *rest is the text after it. */
static char *split_at_slash(const char *word, char **rest, struct arena *arena)
{
    const size_t length = strcspn(word, "/");
    *rest = arena_strdup(arena, word + length + (word[length] != '\0'));
    return arena_strndup(arena, word, length);
}

static void read_object(struct reading *in, const char *word)
{
    Action *action = in->action;
    const struct named_object *own = &in->object;
    if (strchr(word, '/') != NULL) {
        action->pool = split_at_slash(word, &action->volume, in->arena);
    } else if (!str_eq(word, "NAME")) {
        action->instance = arena_strdup(in->arena, word);
    } else if (own->type == OBJECT_INSTANCE || own->type == OBJECT_VOLUME) {
        *(own->type == OBJECT_VOLUME ? &action->volume : &action->instance) = (char *)own->name;
        action->pool = (char *)own->pool;
        action->project = (char *)own->project;
    }
}

/* Returns false if the command is not as expected. */
static bool read_argument(struct reading *in, const char *word)
{
    Action *action = in->action;
    struct arena *arena = in->arena;
    char *path = NULL;
    switch (in->arguments < ARGUMENTS_MAX ? in->command->arguments[in->arguments++] : NO_ARGUMENT) {
    case NO_ARGUMENT:
        return false;
    case INSTANCE:
        action->instance = split_at_slash(word, &action->name, arena);
        return !str_eq(word, "NAME") || str_eq(in->object.name, word);
    case INSTANCE_FILE:
        action->instance = split_at_slash(word, &path, arena);
        break;
    case POOL:
        action->pool = arena_strdup(arena, word);
        break;
    case VOLUME:
        action->volume = split_at_slash(word, &action->name, arena);
        break;
    case VOLUME_FILE:
        action->volume = split_at_slash(word, &path, arena);
        break;
    case OBJECT:
        read_object(in, word);
        break;
    case MEMBER:
        action->member = read_value(word, arena);
        break;
    case TARGET:
        action->backup_target = read_value(word, arena);
        break;
    case NAME:
        action->name = read_value(word, arena);
        break;
    case IGNORED:
        break;
    }
    return true;
}

static bool read_setting(struct reading *in, const char *word)
{
    Action *action = in->action;
    Covey__V1__AdvisedAction__ConfigEntry *entry = arena_alloc(in->arena, sizeof *entry);
    const size_t length = strcspn(word, "=");
    covey__v1__advised_action__config_entry__init(entry);
    entry->key = arena_strndup(in->arena, word, length);
    entry->value = read_value(word + length + 1, in->arena);
    action->config = arena_grow(in->arena, action->config, action->n_config, sizeof(void *));
    action->config[action->n_config++] = entry;
    return !str_eq(entry->key, "KEY");
}

static bool read_words(struct reading *in, const json_t *words)
{
    Action *action = in->action;
    bool is_valid = true;
    for (size_t i = 0; i < json_array_size(words) && is_valid; i++) {
        const char *word = json_string_value(json_array_get(words, i));
        const char *next = json_string_value(json_array_get(words, i + 1));
        if (next != NULL && str_eq(word, "--project")) {
            action->project = arena_strdup(in->arena, next);
            i++;
        } else if (next != NULL && str_eq(word, "--target")) {
            action->member = read_value(next, in->arena);
            i++;
        } else if (str_prefix(word, "--")) {
            action->flags = arena_grow(in->arena, action->flags, action->n_flags, sizeof(void *));
            action->flags[action->n_flags++] = arena_strdup(in->arena, word + strlen("--"));
        } else if (in->command->sets_keys && strchr(word, '=') != NULL) {
            is_valid = read_setting(in, word);
        } else {
            is_valid = read_argument(in, word);
        }
    }
    return is_valid;
}

/* `line` is what follows "covey ". Returns NULL for a command that has no action. */
static Action *read_action(const char *line, const char *url, struct arena *arena)
{
    struct reading in = {arena, find_command(line), object_of_url(url, arena)};
    json_t *words = NULL;
    if (in.command == NULL || command_split(line + strlen(in.command->words), &words, ERROR_IGNORED) != STATUS_OK) {
        return NULL;
    }
    Action *action = in.action = arena_alloc(arena, sizeof *action);
    covey__v1__advised_action__init(action);
    action->command = (char *)in.command->words;
    const bool is_valid = read_words(&in, words);
    json_decref(words);
    if (str_empty(action->project) && !(str_empty(action->instance) && str_empty(action->volume))) {
        action->project = "default";
    }
    return is_valid ? action : NULL;
}

/* Returns the closing double quote, or the end of the text. A word in single quotes may contain double quotes. */
static const char *find_end(const char *line)
{
    bool is_quoted = false;
    for (; *line != '\0' && (is_quoted || *line != '"'); line++) {
        if (*line == '\'') {
            is_quoted = !is_quoted;
        } else if (!is_quoted && *line == '\\' && line[1] != '\0') {
            line++;
        }
    }
    return line;
}

void actions_add(struct action_list list, const char *advice, const char *url, struct arena *arena)
{
    for (const char *at = strstr(advice, COMMAND_BEGIN); at != NULL; at = strstr(at, COMMAND_BEGIN)) {
        const char *line = at + strlen(COMMAND_BEGIN), *end = find_end(line);
        if (*end == '\0') {
            return;
        }
        Action *action = read_action(arena_strndup(arena, line, (size_t)(end - line)), url, arena);
        if (action != NULL) {
            *list.items = arena_grow(arena, *list.items, *list.count, sizeof(void *));
            (*list.items)[(*list.count)++] = action;
        }
        at = end + 1;
    }
}

const char *advice_without_last_resort(const char *fix, struct arena *arena)
{
    const char *last_resort = strstr(fix, CONDITION_LAST_RESORT);
    size_t length = last_resort != NULL ? (size_t)(last_resort - fix) : strlen(fix);
    while (length > 0 && fix[length - 1] == ' ') {
        length--;
    }
    return arena_strndup(arena, fix, length);
}
