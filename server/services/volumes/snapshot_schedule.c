/* See snapshot_schedule.h. */
#include "snapshot_schedule.h"

#include "covey/v1/operation.pb-c.h"
#include "server/core/base/daemon.h"
#include "server/core/base/local_time.h"
#include "server/model/schedule.h"
#include <stdlib.h>
#include <string.h>

enum { CATCH_UP_MINUTES = 10, WAITS_MAX = 4096 /* more wait for their next time */ };

void snapshot_answered(struct snapshot_waits *next, int64_t object, int64_t minute, int status)
{
    if (status != STATUS_FAILED_PRECONDITION || next->count == WAITS_MAX) {
        return;
    }
    if (next->count == next->capacity) {
        next->capacity = next->capacity > 0 ? next->capacity * 2 : 16;
        next->items = xrealloc(next->items, next->capacity * sizeof *next->items);
    }
    next->items[next->count++] = (struct snapshot_wait){object, minute};
}

void snapshot_round_ended(struct snapshot_waits *waits, const struct snapshot_waits *next)
{
    free(waits->items);
    *waits = *next;
}

int64_t snapshot_waits_since(const struct snapshot_waits *waits, int64_t object)
{
    for (size_t i = 0; i < waits->count; i++) {
        if (waits->items[i].object == object) {
            return waits->items[i].minute;
        }
    }
    return 0;
}

bool snapshot_minutes_next(int64_t *last, struct snapshot_minutes *out)
{
    int64_t now = time_unix_ns() / 1000000000 / 60;
    if (now == *last) {
        *out = (struct snapshot_minutes){.from = now + 1, .to = now}; /* none */
        return false;
    }
    *out =
        (struct snapshot_minutes){.from = *last + 1 > now - CATCH_UP_MINUTES ? *last + 1 : now - CATCH_UP_MINUTES, now};
    *last = now;
    return true;
}

int64_t snapshot_due(const struct snapshot_minutes *minutes, const char *schedule, int64_t object, int64_t created_ns)
{
    int64_t first = created_ns / 1000000000 / 60;
    for (int64_t minute = minutes->to; minute >= minutes->from && minute >= first; minute--) {
        if (local_time_due(schedule, minute, (uint64_t)object * 97)) {
            return minute;
        }
    }
    return 0;
}

int snapshot_ask(const struct snapshot_occasion *occasion, struct arena *arena, struct error *err)
{
    ProtobufCMessage *answer = NULL, *ended = NULL;
    char hash[65];
    sha256_hex(occasion->occasion, strlen(occasion->occasion), hash);
    char *id = arena_printf(arena, "%.8s-%.4s-%.4s-%.4s-%.12s", hash, hash + 8, hash + 12, hash + 16, hash + 20);
    struct rpc_options options = {.request_id = id};
    struct rpc_channel *self = member_channel(the_daemon, daemon_id(the_daemon), err);
    if (self == NULL) {
        return (int)err->code;
    }
    int status = rpc_unary(self, occasion->service, occasion->method, occasion->request, &answer, arena, &options, err);
    if (status == STATUS_OK && occasion->wait_ms != 0) {
        Covey__V1__WaitOperationRequest waiting = COVEY__V1__WAIT_OPERATION_REQUEST__INIT;
        waiting.id = ((const Covey__V1__Operation *)answer)->id;
        status = rpc_unary(self, "covey.v1.Operations", "WaitOperation", &waiting.base, &ended, arena,
                           &(struct rpc_options){.timeout_ms = occasion->wait_ms}, err);
        const char *why = status == STATUS_OK ? ((const Covey__V1__Operation *)ended)->err : NULL;
        status = str_empty(why) ? status : error_set(err, STATUS_FAILED_PRECONDITION, "%s", why);
    }
    rpc_channel_unref(self);
    return status;
}
