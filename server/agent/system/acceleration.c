/* See acceleration.h. */
#include "acceleration.h"

#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <string.h>
#include <unistd.h>

static atomic_bool emulation_requested;

void acceleration_request_emulation(bool requested)
{
    atomic_store(&emulation_requested, requested);
}

int acceleration_choose(bool *emulated, struct error *err)
{
    *emulated = atomic_load(&emulation_requested);
    if (*emulated) {
        return STATUS_OK;
    }
    const int fd = open("/dev/kvm", O_RDWR | O_CLOEXEC);
    if (fd < 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "KVM is not available (/dev/kvm: %s), and vm.emulation is not set", strerror(errno));
    }
    close(fd);
    return STATUS_OK;
}
