/* See culprits.h. */
#include "culprits.h"

#include "conditions.h"
#include "proto/core/url.h"

#include <stdcountof.h>
#include <string.h>

static const char *add_member(const char *url, const char *member, struct arena *arena)
{
    if (str_empty(member)) {
        return url;
    }
    return arena_printf(arena, "%s%c%s", url, strchr(url, '?') != NULL ? '&' : '?',
                        url_format(arena, "?target=%s", member) + 1);
}

const char *culprit_member(const char *member, struct arena *arena)
{
    return condition_url(&(struct condition){.object = CONDITION_MEMBER, .name = member}, arena);
}

const char *culprit_host(const char *member, struct arena *arena)
{
    return add_member("/1.0/resources", member, arena);
}

const char *culprit_pool(const char *pool, const char *member, struct arena *arena)
{
    return add_member(condition_url(&(struct condition){.object = CONDITION_POOL, .name = pool}, arena), member, arena);
}

const char *culprit_network(const char *project, const char *network, const char *member, struct arena *arena)
{
    const struct condition object = {.object = CONDITION_NETWORK, .project = project, .name = network};
    return add_member(condition_url(&object, arena), member, arena);
}

const char *culprit_target(const char *target, struct arena *arena)
{
    return url_format(arena, "/1.0/backup-targets/%s", target);
}

const char *culprit_instance(const char *project, const char *instance, struct arena *arena)
{
    return condition_url(&(struct condition){.object = CONDITION_INSTANCE, .project = project, .name = instance},
                         arena);
}

/* `key` ends with "=". */
static const char *read_parameter(const char *url, const char *key, const char *otherwise, struct arena *arena)
{
    for (const char *at = strchr(url, '?'); at != NULL; at = strchr(at + 1, '&')) {
        if (str_prefix(at + 1, key)) {
            const char *value = at + 1 + strlen(key);
            return url_decode(arena, value, strcspn(value, "&"));
        }
    }
    return otherwise;
}

static const char *read_segment(const char *at, struct arena *arena)
{
    return url_decode(arena, at, strcspn(at, "/?"));
}

struct named_object object_of_url(const char *url, struct arena *arena)
{
    static const struct {
        const char *prefix;
        enum object_type type;
    } types[] = {{"/1.0/cluster/members/", OBJECT_MEMBER}, {"/1.0/resources", OBJECT_HOST},
                 {"/1.0/storage-pools/", OBJECT_POOL},     {"/1.0/networks/", OBJECT_NETWORK},
                 {"/1.0/backup-targets/", OBJECT_TARGET},  {"/1.0/instances/", OBJECT_INSTANCE}};
    static const char volumes[] = "/volumes/custom/";
    struct named_object object = {.type = str_eq(url, CULPRIT_CLUSTER) ? OBJECT_CLUSTER : OBJECT_NONE,
                                  .name = "",
                                  .project = read_parameter(url, "project=", "default", arena),
                                  .pool = "",
                                  .member = read_parameter(url, "target=", "", arena)};
    const char *rest = "";
    for (size_t i = 0; i < countof(types); i++) {
        if (str_prefix(url, types[i].prefix)) {
            rest = url + strlen(types[i].prefix);
            object.type = types[i].type;
            object.name = read_segment(rest, arena);
        }
    }
    rest += strcspn(rest, "/?");
    if (object.type == OBJECT_MEMBER) {
        object.member = object.name;
    } else if (object.type == OBJECT_POOL) {
        object.pool = object.name;
        if (str_prefix(rest, volumes)) {
            object.type = OBJECT_VOLUME;
            object.name = read_segment(rest + strlen(volumes), arena);
        }
    }
    return object;
}
