/* Deprecated: include the headers of the subdirectories instead. */
#ifndef COVEY_SERVER_AGENT_HOST_PRIVATE_H
#define COVEY_SERVER_AGENT_HOST_PRIVATE_H

#include "proto/rpc/rpc.h"
#include "server/agent/lxc/config.h"
#include "server/agent/lxc/seccomp.h"
#include "server/agent/network/networks.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/drivers/available.h"
#include "server/agent/storage/drivers/layout.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/system/files.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/step.h"
#include "server/agent/system/threads.h"
#include "server/agent/system/tools.h"
#include "server/model/device_rules.h"
#include "server/model/id_ranges.h"

#endif
