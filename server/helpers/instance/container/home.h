/* The variable HOME of a command in an application. */
#ifndef COVEY_INSTANCE_HOME_H
#define COVEY_INSTANCE_HOME_H

/* Inside the container, as the command's user: sets HOME from /etc/passwd, unless it is set. A user without an entry
 * gets "/", as under runc, but root keeps /root. Returns -1 with errno on failure. */
int home__set(void);

#endif
