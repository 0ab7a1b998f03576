/* Frees the parts of a machine's memory that have only zeros. That memory is shared, so QEMU allocates even the unused
 * pages when it reads them for a saved state or a live move. The guest cannot notice the difference. Failures only
 * leave memory allocated, and are not reported. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_GUEST_MEMORY_H
#define COVEY_SERVER_AGENT_QEMU_GUEST_MEMORY_H

#include "server/agent/qemu/hardware/hardware_parts.h"

struct guest_memory;

/* Huge pages are left out. */
struct guest_memory *guest_memory__open(const struct part_owner *machine);
/* Nothing may write to the memory meanwhile: the guest is paused, and has no shares and no devices of the host. Returns
 * true at the end of the memory. At the monotonic time `until_ms` it returns false, and the next call continues. */
bool guest_memory__free_zeros(struct guest_memory *memory, int64_t until_ms);
/* Like guest_memory__open(), and notes which parts the guest has never used. */
struct guest_memory *guest_memory__track(const struct part_owner *machine);
/* The guest may run. Frees one of those parts that QEMU has read since, once enough of them have accumulated. Returns
 * whether there may be more. */
bool guest_memory__trim(struct guest_memory *memory);
void guest_memory__close(struct guest_memory *memory);

#endif
