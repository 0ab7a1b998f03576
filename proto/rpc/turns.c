/* See turns.h. */
#include "turns.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>
#include <uthash.h>

enum { TURNS_MAX = TURNS_PER_QUEUE * RPC_CQ_THREADS_MAX, SWEEP_MS = 50, KEY_BYTES = FINGERPRINT_SIZE + 1 };

struct turn {
    const struct rpc_call *call; /* only compared; NULL after a cancellation and during a rest */
    int64_t until_ms;            /* the turn is free from then on */
};

/* Calls are linked through their task, which no pool uses before they are dispatched. */
struct call_list {
    struct task *head, *last;
    size_t count;
};

struct client {
    char key[KEY_BYTES];
    struct turn turns[TURNS_MAX];
    struct call_list waiting;
    int64_t busy_since_ms;
    int64_t waited_ms; /* when one of its calls last had to wait */
    UT_hash_handle hh;
};

struct last_call {
    char username[FINGERPRINT_SIZE];
    int64_t began_ms;
};

static _Atomic(int64_t) unrestricted_call_ms; /* when the last one began */

static struct {
    pthread_mutex_t lock; /* protects the rest; taken before a call's lock */
    struct client *clients;
    size_t waiting; /* calls of all clients */
    bool sweep_scheduled;
    struct last_call latest, latest_of_another; /* of restricted clients */
} table = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void list_append(struct call_list *list, struct rpc_call *call)
{
    call->task.next = NULL;
    *(list->count > 0 ? &list->last->next : &list->head) = &call->task;
    list->last = &call->task;
    list->count++;
}

static struct rpc_call *list_pop(struct call_list *list)
{
    struct task *task = list->head;
    list->head = task->next;
    list->count--;
    return CALL_OF(task, task);
}

/* Calls that a member makes for a client while it serves that client take no turn: they would wait for their parent. */
static bool needs_turn(const struct rpc_call *call)
{
    const struct method *method = call->method;
    bool from_this_daemon = call->from_unix && md_has(&call->metadata, "covey-caller-class");
    if (!call->caller.restricted || open_calls__stays_open(method) || from_this_daemon) {
        return false;
    }
    return !call->peer_member || (call->forwarded > 0 && method->route == RPC_ROUTE_LEADER);
}

/* Forwarded calls have turns of their own. Each holds a turn on another member, which a call from here may wait for. */
static struct client *client_get(const struct rpc_call *call)
{
    char key[KEY_BYTES];
    snprintf(key, sizeof key, "%c%s", call->peer_member ? 'f' : 'd', call->caller.username);
    struct client *client = NULL;
    HASH_FIND_STR(table.clients, key, client);
    if (client == NULL) {
        client = xcalloc(1, sizeof *client);
        snprintf(client->key, sizeof client->key, "%s", key);
        client->busy_since_ms = time_mono_ms();
        HASH_ADD_STR(table.clients, key, client);
    }
    return client;
}

static void client_free_if_idle(struct client *client)
{
    int64_t now = time_mono_ms();
    for (size_t i = 0; i < TURNS_MAX; i++) {
        if (client->turns[i].until_ms > now) {
            return;
        }
    }
    if (client->waiting.count == 0) {
        HASH_DEL(table.clients, client);
        free(client);
    }
}

static bool turn_give(struct client *client, const struct rpc_call *call)
{
    int64_t now = time_mono_ms();
    for (size_t i = 0; i < (size_t)TURNS_PER_QUEUE * rpc__queue_count(); i++) {
        if (client->turns[i].until_ms <= now) {
            client->turns[i] = (struct turn){call, now + TURN_MS_MAX};
            return true;
        }
    }
    return false;
}

/* Moves the waiting calls that get a turn to `ready`. Cancelled calls need none, because they only fail. */
static void take_ready(struct client *client, struct call_list *ready)
{
    while (client->waiting.count > 0) {
        const struct rpc_call *first = CALL_OF(client->waiting.head, task);
        if (!rpc_call_cancelled(first) && !turn_give(client, first)) {
            return;
        }
        list_append(ready, list_pop(&client->waiting));
        table.waiting--;
    }
}

static void note_restricted_call(const struct rpc_call *call)
{
    if (!str_eq(table.latest.username, call->caller.username)) {
        table.latest_of_another = table.latest;
        snprintf(table.latest.username, sizeof table.latest.username, "%s", call->caller.username);
    }
    table.latest.began_ms = time_mono_ms();
}

static bool floods_beside_others(const struct client *client, const struct rpc_call *call, int64_t now)
{
    const bool is_latest = str_eq(table.latest.username, call->caller.username);
    const int64_t other_ms =
        MAX((is_latest ? &table.latest_of_another : &table.latest)->began_ms, atomic_load(&unrestricted_call_ms));
    const bool waits = client->waiting.count > 0 || now - client->waited_ms < FLOOD_MS;
    return waits && now - client->busy_since_ms >= FLOOD_MS && now - other_ms < FLOOD_MS;
}

static void pass_on_free_turns(void);

static void end_rest(struct task *task)
{
    free(task);
    pass_on_free_turns();
}

static void turn_end(const struct client *client, struct turn *turn, const struct rpc_call *call)
{
    const int64_t now = time_mono_ms(), took_ms = now - (turn->until_ms - TURN_MS_MAX);
    const int64_t rest_ms = MIN(REST_FACTOR * took_ms, turn->until_ms - now);
    *turn = (struct turn){0};
    if (rest_ms > 0 && floods_beside_others(client, call, now)) {
        struct task *task = xmalloc(sizeof *task);
        *task = (struct task){.run = end_rest};
        turn->until_ms = now + rest_ms;
        pool_submit_later(rpc__pool_agent, task, rest_ms);
    }
}

static void on_call_done(struct rpc_call *call, void *ud);

static void run_call(struct task *task)
{
    struct rpc_call *call = CALL_OF(task, task);
    rpc_call_on_done(call, on_call_done, NULL);
    server__dispatch(call);
}

/* Without the lock. Even brief calls go to a worker: the thread that ended the former call may hold other locks. */
static void dispatch_all(struct call_list *ready)
{
    while (ready->count > 0) {
        struct rpc_call *call = list_pop(ready);
        call->task.run = run_call;
        if (!pool__submit(rpc__pool_of(call->method), &call->task)) {
            pool_submit_later(rpc__pool_of(call->method), &call->task, RPC_RETRY_PAUSE_MS_MIN);
        }
    }
}

static void on_call_done(struct rpc_call *call, void *ud)
{
    struct call_list ready = {0};
    /* The handler of a cancelled call may still run, so a client gains no turns by cancelling. */
    bool cancelled = rpc_call_cancelled(call);
    pthread_mutex_lock(&table.lock);
    struct client *client = client_get(call);
    for (size_t i = 0; i < TURNS_MAX; i++) {
        if (client->turns[i].call == call && cancelled) {
            client->turns[i].call = NULL;
        } else if (client->turns[i].call == call) {
            turn_end(client, &client->turns[i], call);
        }
    }
    take_ready(client, &ready);
    client_free_if_idle(client);
    pthread_mutex_unlock(&table.lock);
    dispatch_all(&ready);
}

static void sweep(struct task *task);

/* The timer runs only while calls wait. No call outlives its server, so none is scheduled after rpc_shutdown(). */
static void sweep_schedule(void)
{
    static struct task task = {.run = sweep};
    if (!table.sweep_scheduled) {
        table.sweep_scheduled = true;
        pool_submit_later(rpc__pool_agent, &task, SWEEP_MS);
    }
}

static void sweep(struct task *task)
{
    pthread_mutex_lock(&table.lock);
    table.sweep_scheduled = false;
    pthread_mutex_unlock(&table.lock);
    pass_on_free_turns();
}

static void pass_on_free_turns(void)
{
    struct call_list ready = {0};
    pthread_mutex_lock(&table.lock);
    for (struct client *client = table.clients, *next = NULL; client != NULL; client = next) {
        next = client->hh.next;
        take_ready(client, &ready);
        if (client->waiting.count > 0) {
            sweep_schedule();
        }
        client_free_if_idle(client);
    }
    pthread_mutex_unlock(&table.lock);
    dispatch_all(&ready);
}

bool turns__take(struct rpc_call *call)
{
    if (!call->caller.restricted && str_prefix(call->method->service, "covey.v1.")) {
        atomic_store_explicit(&unrestricted_call_ms, time_mono_ms(), memory_order_relaxed);
    }
    if (!needs_turn(call)) {
        return true;
    }
    pthread_mutex_lock(&table.lock);
    note_restricted_call(call);
    struct client *client = client_get(call);
    bool given = client->waiting.count == 0 && turn_give(client, call);
    pthread_mutex_unlock(&table.lock);
    if (given) {
        rpc_call_on_done(call, on_call_done, NULL);
    }
    return given;
}

void turns__wait(struct rpc_call *call)
{
    struct call_list ready = {0};
    call__watch_end(call);
    pthread_mutex_lock(&table.lock);
    struct client *client = client_get(call);
    bool full = client->waiting.count >= TURNS_WAITING_MAX || table.waiting >= TURNS_ALL_WAITING_MAX;
    if (!full) {
        list_append(&client->waiting, call);
        client->waited_ms = time_mono_ms();
        table.waiting++;
        take_ready(client, &ready); /* a turn may have become free since turns__take() */
        sweep_schedule();
    }
    pthread_mutex_unlock(&table.lock);
    dispatch_all(&ready);
    if (full) {
        struct error err = ERROR_INIT;
        error_because(&err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED,
                      "too many calls of restricted clients are waiting");
        server__fail(call, err.code, &err);
    }
}
