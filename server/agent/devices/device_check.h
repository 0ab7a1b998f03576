/* Checks that running containers still have their devices. */
#ifndef COVEY_SERVER_AGENT_DEVICES_DEVICE_CHECK_H
#define COVEY_SERVER_AGENT_DEVICES_DEVICE_CHECK_H

struct host;

/* Whether the instance may have a record of its devices, even one that cannot be read at the moment. */
bool device_record__exists(const struct host *host, const char *key);

/* Attaches missing parts again where that is possible, and reports the others as conditions. Any thread; blocks. */
void host_check_devices(struct host *host);

#endif
