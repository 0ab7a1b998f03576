/* See outage_report.h. */
#include "outage_report.h"

#include "proto/core/text_line.h"
#include "proto/rpc/roles.h"
#include "server/cluster/members.h"
#include "server/ha/incidents/incidents.h"

#include <inttypes.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum {
    ANSWER_MS = 1900, /* less than a member waits for its watchdog */
    NOTES_SHOWN = 5,  /* in one effect */
};

/* The text of an effect is `before`, the instances, and `after`. */
static const struct effect_kind {
    const char *state, *before, *after;
} effect_kinds[] = {
    {"fenced", "covey has stopped (fenced) the instances that can fail over, so that none runs twice:",
     " They start again when the quorum is back, unless other members have taken them over."},
    {"fence-due", "covey will stop (fence) the instances that can fail over, unless the quorum returns first:", ""},
    {"stopped", "These instances are stopped, and you cannot start them before the quorum is back:", ""},
    {"running", "These instances keep running:", ""},
    {"unknown", "Their members cannot tell whether these instances run:", ""},
};
enum { EFFECT_KINDS = countof(effect_kinds) };

struct asked_host {
    uint64_t id;
    char *name;
    bool is_voter, is_silent;
    struct arena arena; /* holds the answer */
    Covey__Internal__V1__HostInstances *answer;
};

struct asked_hosts {
    struct asked_host *list; /* ordered by name */
    size_t count;
};

static int compare_hosts(const void *a, const void *b)
{
    return strcmp(((const struct asked_host *)a)->name, ((const struct asked_host *)b)->name);
}

static int compare_instances(const void *a, const void *b)
{
    const Covey__Internal__V1__HostInstance *x = *(void *const *)a, *y = *(void *const *)b;
    const int order = strcmp(x->project, y->project);
    return order != 0 ? order : strcmp(x->name, y->name);
}

static struct asked_hosts list_hosts(const uint64_t *silent, size_t silent_count, struct arena *arena)
{
    const struct view *view = view_get();
    struct asked_hosts hosts = {arena_alloc(arena, (view->message->n_members + 1) * sizeof *hosts.list)};
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state == MEMBER_PENDING) {
            continue;
        }
        struct asked_host *host = &hosts.list[hosts.count++];
        host->id = member->id;
        host->name = arena_strdup(arena, daemon_clustered(the_daemon) ? member->name : the_daemon->hostname);
        host->is_voter = member->raft_role == ROLE_VOTER;
        for (size_t j = 0; j < silent_count; j++) {
            host->is_silent = host->is_silent || silent[j] == member->id;
        }
    }
    view_unref(view);
    qsort(hosts.list, hosts.count, sizeof *hosts.list, compare_hosts);
    return hosts;
}

static void ask_host(void *ud, size_t index, struct arena *unused)
{
    static const Covey__V1__Empty request = COVEY__V1__EMPTY__INIT;
    struct asked_host *host = (struct asked_host *)ud + index;
    ProtobufCMessage *answer = NULL;
    arena_init(&host->arena);
    struct rpc_channel *channel = host->is_silent ? NULL : member_channel(the_daemon, host->id, ERROR_IGNORED);
    if (channel == NULL) {
        host->is_silent = true;
        return;
    }
    const int status = rpc_unary(channel, "covey.internal.v1.OverviewParts", "ListHostInstances", &request.base,
                                 &answer, &host->arena, &(struct rpc_options){.timeout_ms = ANSWER_MS}, ERROR_IGNORED);
    rpc_channel_unref(channel);
    if (status != STATUS_OK) {
        host->is_silent = host->id != daemon_id(the_daemon);
        return;
    }
    host->answer = (Covey__Internal__V1__HostInstances *)answer;
    if (host->answer->n_instances > 1) {
        qsort(host->answer->instances, host->answer->n_instances, sizeof(void *), compare_instances);
    }
}

static void append_name(struct name_list *names, const char *name, struct arena *arena)
{
    names->items = arena_grow(arena, names->items, names->count, sizeof(void *));
    names->items[names->count++] = name;
}

static const char *add_sentence(const char *text, const char *label, const struct name_list *names, struct arena *arena)
{
    if (names->count == 0) {
        return text;
    }
    return arena_printf(arena, "%s%s%s: %s.", text, *text != '\0' ? " " : "", label, name_list_join(names, arena));
}

static const char *describe_members(const struct asked_hosts *hosts, struct arena *arena)
{
    struct name_list answering = {0}, silent_voters = {0}, silent_others = {0};
    for (size_t i = 0; i < hosts->count; i++) {
        const struct asked_host *host = &hosts->list[i];
        struct name_list *silent = host->is_voter ? &silent_voters : &silent_others;
        append_name(host->is_silent ? silent : &answering, host->name, arena);
    }
    const char *text = add_sentence("", "Members that answer", &answering, arena);
    text = add_sentence(text, "Voters that do not answer", &silent_voters, arena);
    return add_sentence(text, "Other members that do not answer", &silent_others, arena);
}

static Covey__V1__OutageEffect *new_effect(const char *state, struct arena *arena)
{
    Covey__V1__OutageEffect *effect = arena_alloc(arena, sizeof *effect);
    covey__v1__outage_effect__init(effect);
    effect->kind = (char *)state;
    return effect;
}

/* Returns the instance's name for the effect's text. */
static const char *add_instance(Covey__V1__OutageEffect *effect, const struct asked_host *host,
                                const Covey__Internal__V1__HostInstance *instance, struct arena *arena)
{
    Covey__V1__InstanceName *name = arena_alloc(arena, sizeof *name);
    covey__v1__instance_name__init(name);
    name->project = arena_strdup(arena, instance->project);
    name->name = arena_strdup(arena, instance->name);
    name->location = host->name;
    effect->instances = arena_grow(arena, effect->instances, effect->n_instances, sizeof(void *));
    effect->instances[effect->n_instances++] = name;
    const char *project = str_eq(name->project, "default") ? "" : arena_printf(arena, "%s/", name->project);
    const char *due =
        str_eq(effect->kind, "fence-due") ? arena_printf(arena, ", in %" PRId64 " s", host->answer->lease_left_s) : "";
    return arena_printf(arena, "%s%s (%s%s)", project, name->name, host->name, due);
}

static const char *join_notes(const struct name_list *notes, struct arena *arena)
{
    const char *text = "";
    for (size_t i = 0; i < notes->count && i < NOTES_SHOWN; i++) {
        text = arena_printf(arena, "%s %s", text, notes->items[i]);
    }
    if (notes->count <= NOTES_SHOWN) {
        return text;
    }
    return arena_printf(arena, "%s The members' logs explain %zu more.", text, notes->count - NOTES_SHOWN);
}

static void add_effect(struct outage_report *report, const struct effect_kind *kind, const struct asked_hosts *hosts,
                       const struct caller *caller, struct arena *arena)
{
    Covey__V1__OutageEffect *effect = new_effect(kind->state, arena);
    struct name_list names = {0}, notes = {0};
    for (size_t i = 0; i < hosts->count; i++) {
        const struct asked_host *host = &hosts->list[i];
        for (size_t j = 0; host->answer != NULL && j < host->answer->n_instances; j++) {
            const Covey__Internal__V1__HostInstance *one = host->answer->instances[j];
            if (!str_eq(one->state, kind->state) || !rpc_sees(caller, one->project)) {
                continue;
            }
            append_name(&names, add_instance(effect, host, one, arena), arena);
            if (!str_empty(one->note) && (caller == NULL || rpc_views_server(caller))) { /* it may name host paths */
                append_name(&notes, one->note, arena);
            }
        }
    }
    if (names.count > 0) {
        effect->text = text_one_line(arena_printf(arena, "%s %s.%s%s", kind->before, name_list_join(&names, arena),
                                                  kind->after, join_notes(&notes, arena)),
                                     arena);
        report->effects[report->effect_count++] = effect;
    }
}

static void add_unreported(struct outage_report *report, const struct asked_hosts *hosts, struct arena *arena)
{
    struct name_list names = {0};
    for (size_t i = 0; i < hosts->count; i++) {
        if (hosts->list[i].answer == NULL) {
            append_name(&names, hosts->list[i].name, arena);
        }
    }
    if (names.count > 0) {
        Covey__V1__OutageEffect *effect = report->effects[report->effect_count++] = new_effect("unreported", arena);
        effect->text =
            arena_printf(arena, "The state of the instances on %s is unknown.", name_list_join(&names, arena));
    }
}

struct outage_report outage_report_take(const struct caller *caller, const uint64_t *silent, size_t silent_count,
                                        struct arena *arena)
{
    const struct asked_hosts hosts = list_hosts(silent, silent_count, arena);
    members_each(hosts.count, ask_host, hosts.list);
    struct outage_report report = {.members = describe_members(&hosts, arena),
                                   .effects = arena_alloc(arena, (EFFECT_KINDS + 1) * sizeof(void *))};
    for (size_t i = 0; i < EFFECT_KINDS; i++) {
        add_effect(&report, &effect_kinds[i], &hosts, caller, arena);
    }
    add_unreported(&report, &hosts, arena);
    for (size_t i = 0; i < hosts.count; i++) {
        arena_clear(&hosts.list[i].arena);
    }
    return report;
}

const char *outage_report_join_effects(const struct outage_report *report, struct arena *arena)
{
    const char *text = "";
    for (size_t i = 0; i < report->effect_count; i++) {
        text = arena_printf(arena, "%s%s%s", text, i > 0 ? " " : "", report->effects[i]->text);
    }
    return text;
}
