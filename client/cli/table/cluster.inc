/* Rows of the command table (../table.c): the cluster and its members. */
{"status", "", "[<remote>:]", 0, 1, "format,details",
 "Show the members, capacity, instances and incidents at a glance", run_status,
 .description = "Answers at once, also with a member down or without a quorum. With --format json or yaml, no list is "
                "shortened. The exit status is 0 without incidents, 2 with an incident that is not acknowledged, 3 "
                "without a leader, and 1 if the command itself fails."},
{"doctor", "", "[<remote>:]", 0, 1, "format,details,acknowledge",
 "Check all members, and show each incident with its next step", run_doctor,
 .description = "Checks the members and their hosts, instances, replicas, storage pools, networks and certificates. "
                "The exit status is 1 if there is a problem, and also while a member reboots. An acknowledged "
                "failover stays in the report with its lost data, but is no problem."},
{"cluster", "", "", 0, 0, "",
 "Manage the cluster and its members", NULL},
{"cluster list", "ls", "[<remote>:]", 0, 1, "format,columns",
 "List cluster members", run_cluster_list,
 .description = "Column letters: n name, u URL, r roles, a architecture, f failure domain, d description, s state, "
                "m message, g groups. The role \"database\" marks a voter."},
{"cluster info", "", "[<remote>:]<member>", 1, 1, "",
 "Show the load, memory and disk space of a member", run_cluster_info},
{"cluster show", "", "[<remote>:]<member>", 1, 1, "",
 "Show the details of a member", run_cluster_show},
{"cluster get", "", "[<remote>:]<member> <key>", 2, 2, "property",
 "Print a configuration key of a member", run_cluster_get},
{"cluster set", "", "[<remote>:]<member> <key>=<value>...", 2, -1, "property",
 "Set configuration keys of a member", run_cluster_set,
 .examples = "# Place new instances on this member only when they name it with --target\n"
             "covey cluster set node3 scheduler.instance=manual"},
{"cluster unset", "", "[<remote>:]<member> <key>", 2, 2, "property",
 "Remove a configuration key of a member", run_cluster_unset},
{"cluster edit", "", "[<remote>:]<member>", 1, 1, "",
 "Edit a member as YAML", run_cluster_edit,
 .description = EDITOR_HELP},
{"cluster role", "", "", 0, 0, "",
 "Manage the roles of members", NULL},
{"cluster role add", "", "[<remote>:]<member> <role>[,<role>...]", 2, 2, "",
 "Add roles to a member", run_cluster_role_add,
 .description = "The roles are event-hub, ovn-chassis, and database-client, which keeps a member out of the database. "
                "The other database roles are assigned automatically.",
 .examples = "covey cluster role add node1 event-hub"},
{"cluster role remove", "rm", "[<remote>:]<member> <role>[,<role>...]", 2, 2, "",
 "Remove roles from a member", run_cluster_role_remove},
{"cluster group", "", "", 0, 0, "",
 "Manage cluster groups", NULL,
 .description = "A cluster group is a named set of members. --target @GROUP places an instance on one of them."},
{"cluster group assign", "apply", "[<remote>:]<member> <group>[,<group>...]", 2, 2, "",
 "Replace the groups of a member", run_cluster_group_assign,
 .examples = "covey cluster group assign node1 default,fast"},
{"cluster group add", "", "[<remote>:]<member> <group>", 2, 2, "",
 "Add a member to a group", run_cluster_group_add},
{"cluster group remove", "", "[<remote>:]<member> <group>", 2, 2, "",
 "Remove a member from a group", run_cluster_group_remove},
{"cluster group create", "", "[<remote>:]<name>", 1, 1, "",
 "Create a cluster group", run_cluster_group_create,
 .description = "The description, the members and the configuration can be given as YAML on standard input."},
{"cluster group delete", "rm", "[<remote>:]<group>", 1, 1, "",
 "Delete an empty cluster group", run_noun_delete, &noun_cluster_groups},
{"cluster group edit", "", "[<remote>:]<group>", 1, 1, "",
 "Edit a cluster group as YAML", run_noun_edit, &noun_cluster_groups,
 .description = EDITOR_HELP},
{"cluster group get", "", "[<remote>:]<group> <key>", 2, 2, "property",
 "Print a configuration key of a cluster group", run_noun_get, &noun_cluster_groups},
{"cluster group set", "", "[<remote>:]<group> <key>=<value>...", 2, -1, "property",
 "Set configuration keys of a cluster group", run_noun_set, &noun_cluster_groups,
 .examples = "covey cluster group set fast instances.vm.cpu.x86_64.flags=auto"},
{"cluster group unset", "", "[<remote>:]<group> <key>", 2, 2, "property",
 "Remove a configuration key of a cluster group", run_noun_unset, &noun_cluster_groups},
{"cluster group list", "ls", "[<remote>:]", 0, 1, "format",
 "List cluster groups", run_cluster_group_list},
{"cluster group rename", "mv", "[<remote>:]<group> <name>", 2, 2, "",
 "Rename a cluster group", run_noun_rename, &noun_cluster_groups},
{"cluster group show", "", "[<remote>:]<group>", 1, 1, "",
 "Show the details of a cluster group", run_noun_show, &noun_cluster_groups},
{"cluster add", "", "[<remote>:]<name>", 0, 1, "name",
 "Create a join token for a new member", run_cluster_add,
 .description = "Give the token to \"covey admin init\" on the new host. It is valid for one join. \"covey cluster "
                "form\" adds hosts without tokens, and checks them first.",
 .examples = "covey cluster add node4"},
{"cluster list-tokens", "", "[<remote>:]", 0, 1, "format",
 "List unused join tokens", run_cluster_list_tokens},
{"cluster revoke-token", "", "[<remote>:]<name>", 1, 1, "",
 "Revoke a join token", run_cluster_revoke_token},
{"cluster form", "", "", 0, 0,
 "form-join,form-address,member-address,form-name,form-preseed,print-preseed,passphrase-file,expect,yes,form-disk,wipe,"
 "form-mirror,xfs,form-lan,ceph-disk,ceph-wipe,ceph-network",
 "Form a cluster from several hosts, or add hosts to it", run_cluster_form,
 .description = "Run the command on the first host, and with --join on the others. They find each other on the local "
                "network and authenticate with the passphrase that the first host prints. After checking all hosts, it "
                "shows a plan and asks once. The cluster gets a storage pool, an overlay network and a default "
                "profile, and Ceph if three hosts give it a disk. Run the commands again to finish an interrupted "
                "set-up or to add hosts.",
 .examples = "# On the first host, and on each of the others\n"
             "covey cluster form\n"
             "covey cluster form --join\n"
             "# Without questions, with the same file on every host\n"
             "covey cluster form --preseed cluster.yaml"},
{"cluster enable", "", "[<remote>:] <name>", 1, 2, "",
 "Turn a standalone server into a cluster with one member", run_cluster_enable,
 .description = "The server must listen on the network (core.https_address).",
 .examples = "covey cluster enable node1"},
{"cluster remove", "rm", "[<remote>:]<member>", 1, 1, "force,yes,dry-run,host-is-off",
 "Remove a member from the cluster", run_cluster_remove,
 .description = "The member must be online and have no instances. Use --force for a member that is permanently lost: "
                "its replicated instances fail over, and the records of its other instances and volumes are deleted. "
                "The command first shows each of them, with the replica or backup that would bring it back. Switch "
                "the host off first. Confirm that with --host-is-off, which is required if an instance that fails over "
                "may still be running there.",
 .examples = "covey cluster remove node3\n"
             "covey cluster remove node3 --force --dry-run\n"
             "covey cluster remove node3 --force --host-is-off"},
{"cluster give-up", "", "[<remote>:]<member> <name>", 2, 2, "host-is-off,dry-run,yes",
 "Give up an instance or a volume of an offline member", run_cluster_give_up,
 .description = "The name is an instance or POOL/VOLUME. It becomes free, and the replicas are deleted. An instance "
                "takes along the volumes that only it attaches. If the member returns, it has the data as NAME-lost.\n"
                "Shows the consequences, and asks. Unless a lease has stopped the instance, switch the host off, and "
                "add --host-is-off.",
 .examples = "covey cluster give-up node3 web --host-is-off\n"
             "covey cluster give-up node3 local/data --host-is-off"},
{"cluster rebalance", "", "[<remote>:]", 0, 1, "format,dry-run",
 "Move instances to balance the load of the members", run_cluster_rebalance,
 .examples = "covey cluster rebalance --dry-run"},
{"cluster what-if", "", "[<remote>:][<member>...]", 0, -1, "format,columns,failure-domain",
 "Show what would happen if members died now", run_cluster_what_if,
 .description = "Tells whether the cluster would keep its quorum, which instances would fail over, and how much recent "
                "data they would lose. Nothing is changed.\n"
                "Column letters: e project, n name, L location, o outcome, t member that takes over, d data loss, "
                "r reason.",
 .examples = "covey cluster what-if node2 node3\n"
             "covey cluster what-if node2 -c nor -f compact\n"
             "covey cluster what-if --failure-domain rack1"},
{"cluster evacuate", "evac", "[<remote>:]<member>", 1, 1,
 "force-yes,evacuate-action,allow-stop,ignore-ceph,dry-run,format",
 "Move or stop all instances of a member", run_cluster_evacuate,
 .description = "Use this before maintenance. The key cluster.evacuate of each instance decides whether it is moved "
                "or stopped. By default, an instance with a proxy or another device of its host cannot move. The "
                "command shows its plan before it asks whether to stop such instances; with --force, it stops them "
                "only if you add --allow-stop. The member gets no new instances until \"covey cluster restore\".",
 .examples = "covey cluster evacuate node2 --dry-run\n"
             "covey cluster evacuate node2\n"
             "covey cluster evacuate node2 --action stop --force"},
{"cluster restore", "", "[<remote>:]<member>", 1, 1, "force-yes,restore-action,dry-run,format",
 "Return an evacuated member to service", run_cluster_restore,
 .description = "Moves the member's instances back, and starts those that were running. The command shows "
                "its plan before it asks.",
 .examples = "covey cluster restore node2"},
{"cluster wait", "", "[<remote>:]", 0, 1, "after-reboot,timeout-t",
 "Wait until the next host may shut down", run_cluster_wait,
 .description = "Returns when all members are back and restored, their instances run, the backends of load "
                "balancers answer, every failover address has a standby, and Ceph has all copies. A host needs a "
                "moment to begin its shutdown, so use "
                "--after-reboot directly after the command that reboots it, and ask another member.",
 .examples = "covey cluster wait --timeout 900\n"
             "covey cluster wait --after-reboot node2"},
{"cluster reboot", "", "[<remote>:][<member>...]", 0, -1, "yes,dry-run,timeout",
 "Reboot the hosts, one at a time", run_cluster_reboot,
 .description = "Evacuates, reboots and restores each member, or only the named ones. The command shows its plan "
                "before it asks. The cluster continues if the command ends, and stops at the first failed evacuation "
                "or missing host. The daemons must run as systemd's covey.service.",
 .examples = "covey cluster reboot --dry-run\n"
             "covey cluster reboot node2 node3"},
{"cluster shutdown", "", "[<remote>:]", 0, 1, "yes,dry-run,timeout",
 "Stop all instances, and power off all hosts", run_cluster_shutdown,
 .description = "Suspends failover, stops the instances by boot.stop.priority across hosts, and updates their "
                "replicas. The command returns when the shutdown has begun. Without a quorum, only the host that "
                "receives the command powers off. The hosts may boot again in any order. The daemons must run as "
                "systemd's covey.service.",
 .examples = "covey cluster shutdown --dry-run\n"
             "covey cluster shutdown --timeout 120"},
{"cluster resume-failover", "", "[<remote>:]<member>", 1, 1, "",
 "Stop waiting for a member after a shutdown of the cluster", run_cluster_resume_failover,
 .description = "After \"covey cluster shutdown\", a member's instances do not fail over, however late its host "
                "boots. Use this command if the host will not return soon. The usual rules of failover then "
                "apply to the member.",
 .examples = "covey cluster resume-failover node3"},
{"cluster try-scriptlet", "", "<file> <request.yaml>", 2, 2, "format",
 "Test a placement scriptlet without installing it", run_cluster_try_scriptlet,
 .description = "Shows where the scriptlet would place an instance. The request file contains the body of POST "
                "/1.0/instances as YAML.",
 .examples = "covey cluster try-scriptlet placement.star request.yaml"},
{"cluster rename", "mv", "[<remote>:]<member> <name>", 2, 2, "",
 "Rename a member", run_cluster_rename},
{"cluster update-certificate", "update-cert", "[<remote>:] <cert.crt> <cert.key>", 2, 3, "",
 "Replace the cluster certificate on all members", run_cluster_update_certificate,
 .description = "Clients that have pinned the old certificate must accept the new one.",
 .examples = "covey cluster update-certificate cluster.crt cluster.key"},
