/* Rows of the command table (../table.c): the receivers of alerts. */
{"alert", "", "", 0, 0, "",
 "Choose who is told about problems, by e-mail, chat or webhook", NULL,
 .description = "A receiver gets a message when a condition begins and when it ends. Its keys are the server's "
                "alerts.receiver.NAME.* keys."},
{"alert add", "create", "[<remote>:]<name> <type> [<key>=<value>...]", 2, -1, "",
 "Add a receiver", run_alert_add,
 .description = "The type email needs the keys server, from and to. The types slack, ntfy, webhook and heartbeat need "
                "url. Further keys are username, password, token, security, ca_cert, severity and interval.\n"
                "On a terminal, the command asks for a missing URL or password. The value - is read from standard "
                "input. Both keep the secret out of the process list and the shell's history.",
 .examples = "covey alert add ops email server=mail.example.net from=covey@example.net to=ops@example.net username=covey\n"
             "covey alert add chat slack severity=high url=- < webhook-url.txt"},
{"alert list", "ls", "[<remote>:]", 0, 1, "format",
 "List the receivers, with their queues and problems", run_alert_list},
{"alert show", "", "[<remote>:]<receiver>", 1, 1, "",
 "Show a receiver, without its secrets", run_noun_show, &noun_alert_receivers},
{"alert set", "", "[<remote>:]<receiver> <key>=<value>...", 2, -1, "",
 "Change a receiver", run_alert_set,
 .description = "An empty value removes the key.",
 .examples = "covey alert set ops severity=moderate"},
{"alert test", "", "[<remote>:]<receiver>", 1, 1, "target",
 "Send a test message", run_alert_test,
 .description = "The leader sends it, unless --target names another member. After a success, the leader retries its "
                "queued messages at once.",
 .examples = "covey alert test ops --target node2"},
{"alert remove", "rm,delete", "[<remote>:]<receiver>", 1, 1, "",
 "Remove a receiver and its queued messages", run_alert_remove},
