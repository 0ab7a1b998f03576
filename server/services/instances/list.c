/* Reading instances: lists, one instance, live state. One transaction packs what the database knows (record.h); the status is added after it,
 * because that may have to wait. Members are asked in parallel and for a bounded time; one that does not answer costs its own
 * instances' state only. Handlers run on the leader, on worker threads; several threads read a long list. */
#include "handlers.h"
#include "proto/rpc/roles.h"
#include "server/model/instances/oci_rules.h"
#include "server/services/instances/run/ready.h"
#include "server/services/instances/read/disk_usage.h"
#include "server/services/instances/read/page.h"
#include "server/services/instances/read/record.h"
#include "server/services/instances/read/scan.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/instances/read/unknown_states.h"

#include "proto/core/hint.h"
#include "proto/rpc/packed.h"
#include "proto/rpc/response_warnings.h"
#include "server/core/base/conceal.h"
#include "server/core/base/etag.h"
#include "server/core/base/filter.h"
#include "server/core/base/project.h"
#include "server/cluster/cluster.h"
#include "server/cluster/reported.h"
#include "storage/parallel_read.h"
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum { INSTANCES_PER_THREAD_MIN = 500, CACHE_LINE_BYTES = 64 };
_Static_assert((int)DB_READ_THREADS_MAX <= (int)RPC_LIST_BUFFERS_MAX, "each thread packs into its own buffer");

struct listed { /* an instance of the answer */
    struct instance_summary summary;
    uint64_t member;
    bool ready;
    const char *volume; /* only of an application, whose logs have its exit status */
    struct root_usage *root;                 /* only with the state */
    struct rpc_range settings, snapshots;    /* packed, in a share's bytes */
    Covey__V1__InstanceState *state;         /* as its member reported it; NULL = not asked, or no answer */
};

struct share { /* what one thread reads of a listing */
    _Alignas(CACHE_LINE_BYTES) struct listing *listing;
    struct arena arena;
    struct buf bytes;
    struct listed **items;
    size_t count;
    struct filter *filter; /* NULL = none. A filter cannot be shared between threads */
    struct sql *sql;
    int64_t next_with_snapshots; /* no instance from the last one read up to this ID has any */
};

struct listing {
    struct share shares[DB_READ_THREADS_MAX]; /* the first is that of the handler's thread */
    struct arena arena;
    struct rpc_parts packed;
    struct buf scratch;
    struct listed **items;
    size_t count;
    bool settings, full; /* what is read besides the summary; full: state and snapshots */
    bool is_single;      /* stock clients crash if a single instance lacks its state */
    const struct caller *caller;
    const char *project; /* NULL = all */
    const char *type; /* empty = all */
    const char *filter_text;
    const struct filter *filter; /* that of the first share */
    struct list_window *window;
    struct instance_selection selection;
};

/* Ready is shown in place of Running; nothing else in the server tells the two apart. */
static int64_t shown_code(bool ready, int64_t code)
{
    enum { CODE_READY = 113 };
    return code == CODE_RUNNING && ready ? CODE_READY : code;
}

/* The output of a health check is like a log, which viewers cannot read. */
static void conceal_health(const struct caller *caller, const char *project, Covey__V1__InstanceState *state)
{
    if (rpc_role_in(caller, project) < RPC_ROLE_OPERATOR) {
        state->health_detail = (char *)"";
    }
}

/* The instance as the caller is shown it. Filters and the ETag get the same, so they disclose no masked value. */
static const struct instance *conceal_instance(const struct caller *caller, const struct instance *instance, struct arena *arena)
{
    if (rpc_role_in(caller, instance->project) >= RPC_ROLE_OPERATOR) {
        return instance;
    }
    struct instance *shown = arena_memdup(arena, instance, sizeof *instance);
    shown->own.config = conceal_settings(&instance_keys, &instance->own.config, (struct reader){0}, arena);
    shown->expanded.config = conceal_settings(&instance_keys, &instance->expanded.config, (struct reader){0}, arena);
    return shown;
}

static void show_ready(bool ready, Covey__V1__InstanceState *state)
{
    state->status_code = shown_code(ready, state->status_code);
    state->status = (char *)instance_code_name(state->status_code);
}

char *instance_etag(const struct instance *instance, struct arena *arena)
{
    return etag_make(arena, &instance_show(instance, arena)->base,
                     "architecture,config,devices,ephemeral,profiles,description");
}

/* ---- live state of many ---- */

struct member_questions {
    uint64_t member;
    int64_t until_ms;
    pthread_mutex_t *lock; /* protects arena, next */
    struct arena *arena;
    struct listed **list;
    size_t count, next;
    bool silent; /* one question ran into its time: the others are not asked */
};

static void *ask(void *ud)
{
    struct member_questions *in = ud;
    struct arena arena;
    arena_init(&arena);
    for (;;) {
        pthread_mutex_lock(in->lock);
        struct listed *question = in->next < in->count && !in->silent ? in->list[in->next++] : NULL;
        pthread_mutex_unlock(in->lock);
        int64_t left = in->until_ms - time_mono_ms();
        if (question == NULL || left <= 0) {
            break;
        }
        Covey__Internal__V1__InstanceSpec spec = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
        spec.project = (char *)question->summary.project;
        spec.name = (char *)question->summary.name;
        spec.volume = question->volume != NULL ? (char *)question->volume : "";
        ProtobufCMessage *answer = NULL;
        struct error err = ERROR_INIT;
        int status = agent_call(the_daemon, in->member, "GetInstanceState", &spec.base, &answer, &arena, left, &err);
        pthread_mutex_lock(in->lock);
        if (status == STATUS_OK && answer != NULL) {
            question->state = (Covey__V1__InstanceState *)codec_copy(answer, in->arena);
        } else if (status == STATUS_UNAVAILABLE || status == STATUS_DEADLINE_EXCEEDED) {
            in->silent = true;
        }
        pthread_mutex_unlock(in->lock);
        arena_clear(&arena);
    }
    arena_clear(&arena);
    return NULL;
}

/* Questions are sorted by member into one list each; every list gets a few threads, all ended on return. */
static void ask_all(struct listed **questions, size_t count, struct arena *arena)
{
    pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    const struct view *view = view_get();
    size_t member_count = 0, member_max = view->message->n_members + 1, thread_count = 0;
    struct member_questions *members = arena_alloc(arena, member_max * sizeof *members);
    pthread_t *threads = arena_alloc(arena, member_max * INSTANCE_STATE_PARALLEL * sizeof *threads);
    view_unref(view);
    int64_t until_ms = time_mono_ms() + INSTANCE_STATE_WAIT_MS;
    for (size_t i = 0; i < count; i++) {
        size_t m = 0;
        while (m < member_count && members[m].member != questions[i]->member) {
            m++;
        }
        if (m == member_max) {
            continue; /* a member that joined after the view was taken: shown as unreachable this time */
        }
        if (m == member_count) {
            members[member_count++] =
                (struct member_questions){.member = questions[i]->member,
                                          .until_ms = until_ms,
                                          .lock = &lock,
                                          .arena = arena,
                                          .list = arena_alloc(arena, (count - i) * sizeof(struct listed *))};
        }
        members[m].list[members[m].count++] = questions[i];
    }
    struct member_questions *here = NULL;
    for (size_t m = 0; m < member_count; m++) {
        size_t wanted = members[m].count < INSTANCE_STATE_PARALLEL ? members[m].count : INSTANCE_STATE_PARALLEL;
        for (size_t t = 0; t < wanted; t++) {
            if (member_count == 1 && t == 0) { /* this thread helps when there is one member */
                here = &members[m];
            } else if (pthread_create(&threads[thread_count], NULL, ask, &members[m]) == 0) {
                thread_count++;
            }
        }
    }
    if (here != NULL) {
        ask(here);
    }
    for (size_t t = 0; t < thread_count; t++) {
        pthread_join(threads[t], NULL);
    }
}

static void set_unreachable(struct listed *one)
{
    one->summary.code = CODE_ERROR;
    one->summary.unreachable = true;
}

static void add_status(struct listing *in)
{
    enum { SLOTS = 256 };
    uint64_t online[SLOTS] = {0}; /* members that were found online, by their ID; 0 is no member */
    for (size_t i = 0; i < in->count; i++) {
        struct listed *one = in->items[i];
        uint64_t *slot = &online[one->member % SLOTS];
        if (*slot != one->member && !member_online(the_daemon, one->member)) {
            set_unreachable(one);
            unknown_states_note_shown(one->member);
            continue;
        }
        *slot = one->member;
        const int64_t code = instance_reported_status(one->member, one->summary.project, one->summary.name, NULL);
        one->summary.code = shown_code(one->ready, code);
        if (code == CODE_ERROR && !member_states_are_known(one->member)) {
            set_unreachable(one);
            unknown_states_note_shown(one->member);
        }
    }
}

static void add_disk_usage(struct listing *in)
{
    struct wanted_size *sizes = arena_alloc(&in->arena, (in->count + 1) * sizeof *sizes);
    for (size_t i = 0; i < in->count; i++) {
        if (!in->items[i]->summary.unreachable) {
            sizes[i] = in->items[i]->root->size;
        }
    }
    pool_sizes_ask(sizes, in->count, in->is_single ? SIZES_CURRENT : SIZES_RECENT, &in->arena);
    for (size_t i = 0; i < in->count; i++) {
        struct listed *one = in->items[i];
        one->root->size = sizes[i];
        if (one->state != NULL) {
            disk_usage_show_root(one->state, one->root, &in->arena);
        }
    }
}

static void add_states(struct listing *in)
{
    struct listed **alive = NULL;
    size_t count = 0;
    for (size_t i = 0; i < in->count; i++) {
        if (code_alive(in->items[i]->summary.code) || (in->items[i]->summary.code == CODE_STOPPED && in->items[i]->volume != NULL)) {
            alive = arena_grow(&in->arena, alive, count, sizeof *alive);
            alive[count++] = in->items[i];
        }
    }
    ask_all(alive, count, &in->arena);
    for (size_t i = 0; i < count; i++) {
        if (alive[i]->state != NULL) {
            show_ready(alive[i]->ready, alive[i]->state);
            conceal_health(in->caller, alive[i]->summary.project, alive[i]->state);
        } else if (code_alive(alive[i]->summary.code)) {
            set_unreachable(alive[i]);
        }
    }
    add_disk_usage(in);
}

/* ---- inside the transaction ---- */

static struct rpc_range packed_since(struct buf *bytes, size_t offset)
{
    return (struct rpc_range){bytes, offset, bytes->len - offset};
}

/* Instances come in the order of their IDs, so one query passes all those that have no snapshots. */
static int find_next_with_snapshots(struct share *in, int64_t id, struct error *err)
{
    return sql_get_int(in->sql, &in->next_with_snapshots, err,
                       "SELECT coalesce(min(instance_id), ?2) FROM instances_snapshots WHERE instance_id >= ?1", "ii", id,
                       INT64_MAX);
}

static int read_snapshots(struct share *in, int64_t id, struct listed *out, struct error *err)
{
    if (in->next_with_snapshots < id && find_next_with_snapshots(in, id, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->next_with_snapshots != id) {
        return STATUS_OK;
    }
    struct snapshot *snapshots = NULL;
    size_t count = 0;
    struct arena arena;
    arena_init(&arena);
    const int status = snapshots_load(in->sql, &(struct snapshot_filter){.instance = id, .operation = ""}, &arena, &snapshots, &count, err);
    const size_t offset = in->bytes.len;
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        record_add_snapshot(&in->bytes, snapshot_show_to(in->listing->caller, out->summary.project, &snapshots[i], &arena));
    }
    out->snapshots = packed_since(&in->bytes, offset);
    arena_clear(&arena);
    return status;
}

static int add_instance(struct share *in, const struct instance *instance, struct error *err)
{
    struct listed *one = arena_alloc(&in->arena, sizeof *one);
    one->summary = (struct instance_summary){.name = arena_strdup(&in->arena, instance->name),
                                             .type = instance->type,
                                             .project = arena_strdup(&in->arena, instance->project),
                                             .location = arena_strdup(&in->arena, instance->member_name),
                                             .used_ns = instance->used_ns};
    one->member = instance->member;
    one->ready = instance_is_ready(instance);
    if (in->listing->full && settings_get(&instance->own.config, OCI_INSTANCE_KEY) != NULL) {
        one->volume = arena_strdup(&in->arena, !str_empty(instance->volume) ? instance->volume : settings_get(&instance->own.config, "volatile.uuid"));
    }
    if (in->listing->full) {
        const struct root_usage root = disk_usage_of_root(instance, &in->arena);
        one->root = arena_memdup(&in->arena, &root, sizeof root);
    }
    in->items = arena_grow(&in->arena, in->items, in->count, sizeof *in->items);
    in->items[in->count++] = one;
    if (in->listing->settings) {
        const size_t offset = in->bytes.len;
        record_add_settings(&in->bytes, conceal_instance(in->listing->caller, instance, &in->arena));
        one->settings = packed_since(&in->bytes, offset);
    }
    return in->listing->full ? read_snapshots(in, instance->id, one, err) : STATUS_OK;
}

/* `location` is NULL while it is not known. */
static enum filter_verdict match_summary(const struct filter *filter, const char *project, const char *name, const char *location)
{
    const struct filter_field fields[] = {{"name", name}, {"project", project}, {"location", location}};
    return filter != NULL ? filter_match_fields(filter, fields, location != NULL ? 3 : 2) : FILTER_MATCHES;
}

static bool wanted_in_list(void *ud, const char *project, const char *name)
{
    const struct listing *in = ud;
    return match_summary(in->filter, project, name, NULL) != FILTER_EXCLUDES && rpc_sees(in->caller, project);
}

static int add_to_list(void *ud, const struct instance *instance, struct error *err)
{
    struct share *in = ud;
    const bool leftover = instance->phase == PHASE_DELETING && instance->operation[0] == '\0'; /* the sweep removes it */
    const bool other_type = !str_empty(in->listing->type) && instance->type != instance_type_of(in->listing->type);
    if (leftover || other_type || match_summary(in->filter, instance->project, instance->name, instance->member_name) == FILTER_EXCLUDES) {
        return STATUS_OK;
    }
    return add_instance(in, instance, err);
}

static int by_name(const void *a, const void *b)
{
    const struct instance_summary *x = &(*(struct listed *const *)a)->summary, *y = &(*(struct listed *const *)b)->summary;
    const int order = strcmp(x->name, y->name);
    return order != 0 ? order : strcmp(x->project, y->project);
}

static int read_share(struct sql *sql, void *ud, struct error *err)
{
    struct share *in = ud;
    struct listing *listing = in->listing;
    const struct instance_scan scan = {.specs = listing->settings, .visit = add_to_list, .ud = in};
    in->sql = sql;
    in->bytes = rpc_list_buffer();
    if ((listing->filter != NULL && in->filter == NULL && filter_parse(listing->filter_text, &in->filter, err) != STATUS_OK) ||
        instances_visit(sql, &scan, &listing->selection, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->count > 1) {
        qsort(in->items, in->count, sizeof *in->items, by_name);
    }
    return STATUS_OK;
}

static size_t thread_count(size_t instances)
{
    return MIN(MAX(instances / INSTANCES_PER_THREAD_MIN, 1), (size_t)DB_READ_THREADS_MAX);
}

static int read_list(struct sql *sql, void *ud, struct error *err)
{
    struct listing *in = ud;
    struct instance_scan scan = {.filter.project = in->project, .wanted = wanted_in_list, .ud = in};
    int64_t id = 0;
    if (!str_empty(in->filter_text)) { /* an unknown project is reported before an invalid filter */
        if ((in->project != NULL && project_id(sql, in->project, &id, err) != STATUS_OK) ||
            filter_parse(in->filter_text, &in->shares[0].filter, err) != STATUS_OK ||
            filter_check(in->shares[0].filter, &covey__v1__instance__descriptor, err) != STATUS_OK) {
            return (int)err->code;
        }
        in->filter = in->shares[0].filter;
        if (!in->full && filter_reads(in->filter, "state")) {
            return error_invalid(err, "filter", "Invalid filter: instances have \"state\" only with recursion 2; set that, or use \"status\"");
        }
        scan.name_in_any_case = filter_required_word(in->filter, "name"); /* names are ASCII */
    }
    const struct instance_page page = {&scan, in->caller, in->window, &in->arena};
    const int status = list_window_is_page(in->window) && scan.name_in_any_case == NULL
                           ? instances_select_page(sql, &page, &in->selection, err)
                           : instances_select(sql, &scan, &in->selection, &in->arena, err);
    if (status != STATUS_OK) {
        return status;
    }
    void *shares[DB_READ_THREADS_MAX];
    for (size_t i = 0; i < DB_READ_THREADS_MAX; i++) {
        shares[i] = &in->shares[i];
    }
    return db_read_parallel(sql, read_share, shares, thread_count(in->selection.count), err);
}

/* ---- the answer ---- */

/* The shares are sorted, and so is the result. */
static void merge_shares(struct listing *in)
{
    size_t at[DB_READ_THREADS_MAX] = {0};
    for (;;) {
        struct listed **least = NULL;
        size_t from = 0;
        for (size_t i = 0; i < DB_READ_THREADS_MAX; i++) {
            const struct share *share = &in->shares[i];
            if (at[i] < share->count && (least == NULL || by_name(&share->items[at[i]], least) < 0)) {
                least = &share->items[at[i]];
                from = i;
            }
        }
        if (least == NULL) {
            return;
        }
        at[from]++;
        in->items = arena_grow(&in->arena, in->items, in->count, sizeof *in->items);
        in->items[in->count++] = *least;
    }
}

/* Appends the fields between the settings and the snapshots to the scratch buffer. */
static void pack_rest(struct listing *in, const struct listed *one, bool full)
{
    record_add_summary(&in->scratch, &one->summary);
    if (full && (one->state != NULL || (one->summary.unreachable && !in->is_single))) {
        record_add_full(&in->scratch, one->state, one->snapshots.len);
    } else if (full) {
        Covey__V1__InstanceState stopped = COVEY__V1__INSTANCE_STATE__INIT;
        Covey__V1__MemoryState memory = COVEY__V1__MEMORY_STATE__INIT;
        Covey__V1__CpuState cpu = COVEY__V1__CPU_STATE__INIT;
        stopped.status_code = one->summary.code;
        stopped.status = (char *)instance_code_name(one->summary.code);
        stopped.memory = &memory;
        stopped.cpu = &cpu;
        disk_usage_show_root(&stopped, one->root, &in->arena);
        record_add_full(&in->scratch, &stopped, one->snapshots.len);
    }
}

static void add_range(struct buf *out, struct rpc_range range)
{
    if (range.len > 0) {
        buf_add(out, range.bytes->data + range.offset, range.len);
    }
}

static Covey__V1__Instance *show_listed(struct listing *in, const struct listed *one, bool full, struct arena *arena)
{
    in->scratch.len = 0;
    add_range(&in->scratch, one->settings);
    pack_rest(in, one, full);
    if (full) {
        add_range(&in->scratch, one->snapshots);
    }
    return record_unpack(&in->scratch, arena);
}

static void pack_list(struct listing *in)
{
    struct buf *bytes = &in->shares[0].bytes;
    for (size_t i = 0; i < in->count; i++) {
        const struct listed *one = in->items[i];
        in->scratch.len = 0;
        pack_rest(in, one, in->full);
        size_t offset = bytes->len;
        record_begin_in_list(bytes, one->settings.len + in->scratch.len + one->snapshots.len);
        rpc_parts_add(&in->packed, packed_since(bytes, offset));
        rpc_parts_add(&in->packed, one->settings);
        offset = bytes->len;
        buf_add(bytes, in->scratch.data, in->scratch.len);
        rpc_parts_add(&in->packed, packed_since(bytes, offset));
        rpc_parts_add(&in->packed, one->snapshots);
    }
    Covey__V1__ListInstancesResponse rest = COVEY__V1__LIST_INSTANCES_RESPONSE__INIT;
    rest.event_number = in->window->event_number;
    const size_t offset = bytes->len;
    protobuf_c_message_pack(&rest.base, (uint8_t *)buf_grow(bytes, protobuf_c_message_get_packed_size(&rest.base)));
    rpc_parts_add(&in->packed, packed_since(bytes, offset));
}

static void show_page(struct listing *in, Covey__V1__ListInstancesResponse *out, struct arena *arena)
{
    out->instances = arena_alloc(arena, (in->count + 1) * sizeof(Covey__V1__Instance *));
    for (size_t i = 0; i < in->count; i++) {
        out->instances[out->n_instances++] = show_listed(in, in->items[i], in->full, arena);
    }
}

/* A filter sees the objects of recursion 1, or with `full` those of recursion 2. */
static bool matches_filter(struct listing *in, const struct listed *one, bool full)
{
    const struct instance_summary *summary = &one->summary;
    if (match_summary(in->filter, summary->project, summary->name, summary->location) == FILTER_MATCHES) {
        return true;
    }
    struct arena arena;
    arena_init(&arena);
    const bool matches = filter_match_message(in->filter, &show_listed(in, one, full, &arena)->base);
    arena_clear(&arena);
    return matches;
}

/* For an instance whose member does not answer. */
static bool may_match_unknown(struct listing *in, const struct listed *one)
{
    static const struct {
        const char *text;
        int32_t code;
    } statuses[] = {{"Running", CODE_RUNNING}, {"Stopped", CODE_STOPPED}, {"Frozen", CODE_FROZEN}};
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    Covey__V1__Instance supposed = *show_listed(in, one, false, &arena);
    for (size_t i = 0; i < sizeof statuses / sizeof *statuses; i++) {
        supposed.status = (char *)statuses[i].text;
        supposed.status_code = statuses[i].code;
        if (filter_match_message(in->filter, &supposed.base)) {
            return true;
        }
    }
    return false;
}

/* Fails instead of leaving out an instance whose unknown state might match. */
static int apply_filter(struct listing *in, bool full, struct error *err)
{
    const bool reads_status = in->filter != NULL && (filter_reads(in->filter, "status") || filter_reads(in->filter, "status_code"));
    size_t kept = 0;
    for (size_t i = 0; i < in->count; i++) {
        const struct instance_summary *summary = &in->items[i]->summary;
        if (matches_filter(in, in->items[i], full)) {
            in->items[kept++] = in->items[i];
        } else if (summary->unreachable && (full || (reads_status && may_match_unknown(in, in->items[i])))) {
            error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_FAILED_PRECONDITION,
                          "The list would be incomplete, because the state of the instances on %s is unknown", summary->location);
            return error_hint(err, "list them without the filter on their state, or add \"and location ne %s\" to it", summary->location);
        }
    }
    in->count = kept;
    return filter_check_matches(in->filter, err);
}

static void listing_init(struct listing *in)
{
    arena_init(&in->arena);
    for (size_t i = 0; i < DB_READ_THREADS_MAX; i++) {
        in->shares[i].listing = in;
        arena_init(&in->shares[i].arena);
    }
}

static void listing_clear(struct listing *in)
{
    for (size_t i = 0; i < DB_READ_THREADS_MAX; i++) {
        arena_clear(&in->shares[i].arena);
        rpc_list_buffer_free(&in->shares[i].bytes);
        filter_free(in->shares[i].filter);
    }
    arena_clear(&in->arena);
    rpc_parts_free(&in->packed);
    buf_free(&in->scratch);
}

/* ---- handlers ---- */

/* Returns like a handler. It adds the objects of a page to `*response`, and without recursion the URLs. */
static int make_list(struct rpc_call *call, const Covey__V1__ListInstancesRequest *request, struct listing *in,
                     Covey__V1__ListInstancesResponse **response, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_list, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    merge_shares(in);
    if (in->settings) {
        add_status(in);
    }
    /* States cost a question to each member, so only the matches get them unless the filter needs them. */
    const bool filters_states = in->full && in->filter != NULL && filter_reads(in->filter, "state");
    if (filters_states) {
        add_states(in);
    }
    if (apply_filter(in, filters_states, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->full && !filters_states) {
        add_states(in);
    }
    if (list_window_is_page(in->window)) {
        show_page(in, *response, rpc_arena(call));
        return STATUS_OK;
    }
    if (request->recursion != 0) {
        pack_list(in);
        return rpc_finish_packed(call, &in->packed, (ProtobufCMessage **)response, err);
    }
    Covey__V1__ListInstancesResponse *urls = *response;
    urls->urls = arena_alloc(rpc_arena(call), (in->count + 1) * sizeof *urls->urls);
    for (size_t i = 0; i < in->count; i++) {
        const struct instance_summary *summary = &in->items[i]->summary;
        urls->urls[urls->n_urls++] = instance_url(rpc_arena(call), "instances", summary->project, summary->name);
    }
    return STATUS_OK;
}

int list_instances(struct rpc_call *call, const Covey__V1__ListInstancesRequest *request,
                   Covey__V1__ListInstancesResponse **response, struct error *err, void *ud)
{
    if (!instance_type_valid(request->instance_type)) {
        return error_invalid_choice(err, "instance_type", INSTANCE_TYPE_NAMES, "Invalid instance type");
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__v1__list_instances_response__init(*response);
    struct listing in = {.settings = request->recursion != 0 || !str_empty(request->filter),
                         .full = request->recursion > 1,
                         .caller = rpc_caller(call),
                         .project = request->all_projects ? NULL : project_or_default(request->project),
                         .type = request->instance_type,
                         .filter_text = request->filter,
                         .window = list_window_of(call)};
    listing_init(&in);
    const int status = make_list(call, request, &in, response, err);
    listing_clear(&in);
    return status;
}

struct finding {
    struct listing listing;
    const Covey__V1__GetInstanceRequest *request;
    struct instance *instance;
};

static int read_one(struct sql *sql, void *ud, struct error *err)
{
    struct finding *in = ud;
    in->listing.shares[0].sql = sql;
    if (instance_load(sql, in->request->project, in->request->name, &in->listing.arena, &in->instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    return add_instance(&in->listing.shares[0], in->instance, err);
}

int get_instance(struct rpc_call *call, const Covey__V1__GetInstanceRequest *request,
                 Covey__V1__Instance **response, struct error *err, void *ud)
{
    struct finding in = {.request = request, .listing = {.settings = true, .is_single = true, .full = request->recursion != 0, .caller = rpc_caller(call)}};
    struct listing *listing = &in.listing;
    listing_init(listing);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_one, &in, NULL, err);
    if (status == STATUS_OK) {
        merge_shares(listing);
        add_status(listing);
        if (listing->full) {
            add_states(listing);
        }
        *response = show_listed(listing, listing->items[0], listing->full, rpc_arena(call));
        (*response)->etag = instance_etag(conceal_instance(listing->caller, in.instance, rpc_arena(call)), rpc_arena(call));
    }
    listing_clear(listing);
    return status;
}

int get_instance_state(struct rpc_call *call, const Covey__V1__GetInstanceStateRequest *request,
                       Covey__V1__InstanceState **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct instance *one = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    ProtobufCMessage *answer = NULL;
    const char *project = project_or_default(request->project);
    if (instance_find(project, request->name, arena, &one, &spec, err) != STATUS_OK ||
        agent_call(the_daemon, one->member, "GetInstanceState", &spec->base, &answer, arena, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = (Covey__V1__InstanceState *)answer;
    show_ready(instance_is_ready(one), *response);
    disk_usage_complete(*response, one, spec, arena);
    conceal_health(rpc_caller(call), project, *response);
    return STATUS_OK;
}
