/* How busy the host is. Thread: any. */
#include "load.h"

#include <sys/sysinfo.h>

void host__load(Covey__V1__SystemInfo *out, struct arena *arena)
{
    enum { LOADS = 3 };
    struct sysinfo info;
    covey__v1__system_info__init(out);
    if (sysinfo(&info)) /* cannot fail with a valid pointer */
        return;
    out->uptime = info.uptime;
    out->load_averages = arena_alloc(arena, LOADS * sizeof(*out->load_averages));
    for (size_t i = 0; i < LOADS; i++)
        out->load_averages[out->n_load_averages++] = (double)info.loads[i] / (1 << SI_LOAD_SHIFT);
    uint64_t unit = info.mem_unit;
    out->total_ram = info.totalram * unit;
    out->free_ram = info.freeram * unit;
    out->shared_ram = info.sharedram * unit;
    out->buffered_ram = info.bufferram * unit;
    out->total_swap = info.totalswap * unit;
    out->free_swap = info.freeswap * unit;
    out->processes = info.procs;
}
