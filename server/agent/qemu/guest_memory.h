/* Frees the parts of a machine's memory that have only zeros. That memory is shared, so QEMU allocates even the unused
 * pages when it reads them for a saved state or a live move. The guest cannot notice the difference. Failures only
 * leave memory allocated, and are not reported. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_GUEST_MEMORY_H
#define COVEY_SERVER_AGENT_QEMU_GUEST_MEMORY_H

#include "hardware_parts.h"

struct guest_memory;

/* Huge pages are left out. */
struct guest_memory *guest_memory__open(const struct part_owner *machine);
/* Nothing may write to the memory meanwhile: the guest is paused, and has no shares and no devices of the host. Returns
 * true at the end of the memory. At the monotonic time `until_ms` it returns false, and the next call continues. */
bool guest_memory__free_zeros(struct guest_memory *memory, int64_t until_ms);
void guest_memory__close(struct guest_memory *memory);

#endif
