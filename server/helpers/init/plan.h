/* What the agent tells covey-init. The directory "application" of an instance's run-time directory exists only for an
 * application, and is mounted in the container. Its file "plan" is a series of NAME=VALUE, each with a final zero byte:
 *
 *   arg, env   one for each argument and variable
 *   cwd, user  the directory, and USER[:GROUP] by names or numbers
 *   volume     a VOLUME path, which is created if the image lacks it
 *   fill       the path of a disk with initial.copy
 *   stop       the signal that asks the program to exit
 *   direct     present if the program is an init itself
 *   await      an interface that gets its addresses from the host
 *   devices    present if the host attaches devices after the start, and then creates APPLICATION_DEVICES_READY
 *   local      a further IPv4 address of the loopback interface
 *   readonly   present if the root is to be read-only
 *   streams    the value of oci.streams, unless that is "console"
 *   sysctl     PATH=VALUE, below /proc/sys
 */
#ifndef COVEY_SERVER_HELPERS_INIT_PLAN_H
#define COVEY_SERVER_HELPERS_INIT_PLAN_H

#define APPLICATION_DIRECTORY "application"
#define APPLICATION_MOUNT "/dev/.covey"
#define APPLICATION_INIT "init"
#define APPLICATION_PLAN "plan"
#define APPLICATION_DEVICES_READY "devices-ready"
#define APPLICATION_LEASED_RESOLVER "resolv.dhcp" /* covey-address writes it; used if there is no resolv.conf */
#define APPLICATION_EXIT_STATUS "exit-status"     /* a symbolic link to the number, which the monitor writes */
#define APPLICATION_EXIT_LOG "exit-status.log"    /* the same number in the log directory, which follows moves */
/* Followed by "hosts", "hostname" or "resolv.conf": the copy that is mounted over that file in /etc. */
#define APPLICATION_COPY_PREFIX ".covey-"

/* covey-address gives an interface this alias when its addresses and routes are set. */
#define INTERFACE_READY "configured by covey"
/* An argument of covey-address: the interface takes no default route from IPv6 router advertisements. */
#define IGNORE_ROUTERS "ignore-routers"

#endif
