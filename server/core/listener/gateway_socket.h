/* The gateway's control socket, DIR/gateway.socket, through which the daemon passes descriptors to the gateway. Thread:
 * any. */
#ifndef COVEY_SERVER_LISTENER_GATEWAY_SOCKET_H
#define COVEY_SERVER_LISTENER_GATEWAY_SOCKET_H

/* Takes ownership of a gateway's connection, which replaces any earlier one. */
void gateway_socket_attach(int fd);
void gateway_socket_close(void);
/* Returns the PID of the gateway that connected last, or 0. */
int gateway_socket_pid(void);
/* Sends one packet with a duplicate of `fd` (-1 for none). Returns false if no gateway is connected or its queue is
 * full. Never blocks. */
bool gateway_socket_pass(const char *text, int fd);

/* When a client of the gateway transfers a large file through a call that this process serves, the gateway gets one end
 * of the pipe to the file helper, so that the data bypasses this process. `passage` identifies the call (metadata
 * PASSAGE_KEY). If the function returns false, the data goes through the call. */
#define PASSAGE_KEY "covey-passage"
bool gateway_socket_pass_pipe(const char *passage, int fd, bool writes);
/* Notifies the gateway that no pipe will come, because the call runs on another member. */
void gateway_socket_no_pipe(const char *passage);

#endif
