/* The supervisor's commands for the virtiofs device of the share `config`. QEMU cannot save a machine that has such a
 * device, so the device is plugged in only while the guest may want to load an agent from it. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_CONFIG_SHARE_H
#define COVEY_SERVER_HELPERS_MACHINE_CONFIG_SHARE_H

/* {"device": the arguments of device_add, "plugged", "helper": the path of covey-instance, "server": the input of its
 * command serve-share}: from now on, the supervisor adds and removes the device. */
#define CONFIG_SHARE_COMMAND_MANAGE "manage-config-share"
/* Requests the removal, and keeps the device out for a few seconds. Answers {"plugged"} at once. */
#define CONFIG_SHARE_COMMAND_RELEASE "release-config-share"

#endif
