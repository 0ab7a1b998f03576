/* The disk of source=ovf:environment: OVF's transport "iso". Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_OVF_CD_H
#define COVEY_SERVER_AGENT_QEMU_OVF_CD_H

#include "server/agent/qemu/hardware/hardware_parts.h"

int ovf_cd__write(const struct device_view *view, const char *path, struct error *err);

#endif
