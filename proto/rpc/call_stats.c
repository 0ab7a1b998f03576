/* See call_stats.h. */
#include "call_stats.h"

#include "rpc_private.h"

static struct call_stats *table; /* by method index; never freed */
static pthread_once_t table_once = PTHREAD_ONCE_INIT;

static void allocate_table(void)
{
    table = xcalloc(registry_method_count(), sizeof *table);
}

const struct call_stats *call_stats_of(const struct method *method)
{
    pthread_once(&table_once, allocate_table);
    return &table[method->index];
}

bool call_stats__record(struct rpc_call *call, int status)
{
    const struct method *method = call->method;
    const int64_t began_us = atomic_exchange_explicit(&call->began_us, 0, memory_order_relaxed);
    if (began_us == 0 || call->forwarded > 0 || method->index >= registry_method_count() ||
        registry_method(method->index) != method) {
        return false;
    }
    pthread_once(&table_once, allocate_table);
    struct call_stats *stats = &table[method->index];
    const int result = status >= 0 && status < CALL_RESULTS ? status : STATUS_UNKNOWN;
    atomic_fetch_add_explicit(&stats->results[result], 1, memory_order_relaxed);
    if (!method->is_long && !method->client_streaming && !method->server_streaming) {
        histogram_record_since(&stats->duration, began_us);
    }
    return true;
}
