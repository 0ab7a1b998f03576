/* covey-scriptlet as coveyd starts it: does what wire.h says, once. */
#ifndef COVEY_SERVER_SCRIPTLET_CHILD_H
#define COVEY_SERVER_SCRIPTLET_CHILD_H

/* Reads from and writes to the socket at descriptor 0, within the sandbox. */
_Noreturn void child_serve(void);

#endif
