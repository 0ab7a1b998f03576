/* See autostart.c. instances_autostart() is declared in instance.h. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_RUN_AUTOSTART_H
#define COVEY_SERVER_SERVICES_INSTANCES_RUN_AUTOSTART_H

/* While this is set, an evacuated member postpones the starts instead of skipping them. Any thread. */
void instances_expect_restore(bool expected);

#endif
