/* See nvidia.h. */
#include "nvidia.h"

#include "tools.h"
#include <unistd.h>

int nvidia_check_tools(struct error *err)
{
    if (access(NVIDIA_HOOK, X_OK) < 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The NVIDIA LXC hook couldn't be found");
    }
    if (!host__has_tool("nvidia-container-cli")) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The NVIDIA container tools couldn't be found");
    }
    return STATUS_OK;
}
