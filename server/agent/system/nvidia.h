/* What nvidia.runtime needs on the host. Any thread. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_NVIDIA_H
#define COVEY_SERVER_AGENT_SYSTEM_NVIDIA_H

#include "proto/core/core.h"

#define NVIDIA_HOOK "/usr/share/lxc/hooks/nvidia"

int nvidia_check_tools(struct error *err);

#endif
