# coveyd: everything above the agent. A new source file in one of these directories needs no entry here.
set(covey_server_sources "")
foreach(directory daemon ha services cluster core)
  file(GLOB_RECURSE sources CONFIGURE_DEPENDS "${CMAKE_CURRENT_LIST_DIR}/${directory}/*.c")
  list(APPEND covey_server_sources ${sources})
endforeach()
list(REMOVE_ITEM covey_server_sources "${CMAKE_CURRENT_LIST_DIR}/daemon/main.c" "${CMAKE_CURRENT_LIST_DIR}/daemon/authorities.c")
add_library(covey_server STATIC ${covey_server_sources})
if(COVEY_SANITIZE MATCHES address)
  set_source_files_properties(core/operations/worker.c PROPERTIES
    COMPILE_OPTIONS "-include;${CMAKE_CURRENT_LIST_DIR}/core/operations/stale_runs.h")
endif()
target_link_libraries(covey_server PUBLIC covey_flags covey_host covey_scriptlet_runner covey_storage covey_storage_raft_transport covey_rpc PkgConfig::JANSSON PkgConfig::CJOSE PkgConfig::LDNS PkgConfig::PCRE2)
add_executable(coveyd "${CMAKE_CURRENT_LIST_DIR}/daemon/main.c" "${CMAKE_CURRENT_LIST_DIR}/daemon/authorities.c")
target_link_libraries(coveyd PRIVATE covey_server)
install(TARGETS coveyd RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})
# coveyd with the defects that tests/history must find, and with a way to hold a write.
get_target_property(coveyd_sources coveyd SOURCES)
add_executable(covey_planted "${PROJECT_SOURCE_DIR}/tests/history/planted.c"
  "${PROJECT_SOURCE_DIR}/tests/history/held_write.c" ${coveyd_sources})
target_link_libraries(covey_planted PRIVATE covey_server)
target_link_options(covey_planted PRIVATE
  "LINKER:--wrap=route_call,--wrap=route_now,--wrap=daemon_read,--wrap=db_write_start,--wrap=raft_node_propose")
set_target_properties(covey_planted PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/tests")
add_executable(covey-metrics-reference "${PROJECT_SOURCE_DIR}/docs/tools/metrics_reference.c")
target_link_libraries(covey-metrics-reference PRIVATE covey_server)
set_target_properties(covey-metrics-reference PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/bin")
add_executable(covey-job-tables "${PROJECT_SOURCE_DIR}/docs/tools/job_tables.c")
target_link_libraries(covey-job-tables PRIVATE covey_server)
set_target_properties(covey-job-tables PROPERTIES RUNTIME_OUTPUT_DIRECTORY "${PROJECT_BINARY_DIR}/bin")

# Tests of what is pure or needs no cluster: every tests/unit/server/<noun>_test.c links the daemon's library.
file(GLOB server_tests CONFIGURE_DEPENDS "${PROJECT_SOURCE_DIR}/tests/unit/server/*_test.c")
foreach(test ${server_tests})
  get_filename_component(noun "${test}" NAME)
  string(REGEX REPLACE "_test\\.c$" "" noun "${noun}")
  covey_unit_test(server/${noun} covey_server)
  target_compile_definitions(test_server_${noun} PRIVATE COVEY_SOURCE="${PROJECT_SOURCE_DIR}")
endforeach()
target_link_options(test_server_background_task PRIVATE "LINKER:--wrap=background_start")
target_link_options(test_server_state PRIVATE "LINKER:--wrap=db_open,--wrap=db_close")
target_link_options(test_server_attach_lead PRIVATE "LINKER:--wrap=host_instances_for_leader")
target_link_options(test_server_catch_up PRIVATE
  "LINKER:--wrap=daemon_read,--wrap=daemon_leading_term,--wrap=member_online,--wrap=rules_send_to_member"
  "LINKER:--wrap=network_sync_one,--wrap=overlay_deliver,--wrap=networks_sync_member")
target_link_options(test_server_change PRIVATE "LINKER:--wrap=raft_node_propose")
target_link_options(test_server_own_volumes PRIVATE
  "LINKER:--wrap=member_channel,--wrap=rpc_channel_unref,--wrap=rpc_unary,--wrap=host_folder_move")
target_link_options(test_server_operation_load PRIVATE "LINKER:--wrap=daemon_read")
target_link_options(test_server_remote_volumes PRIVATE "LINKER:--wrap=daemon_read,--wrap=project_id,--wrap=volumes_attached")
target_link_options(test_server_jobs PRIVATE
  "LINKER:--wrap=time_mono_ms,--wrap=time_deadline,--wrap=daemon_leads,--wrap=daemon_leader_id")
target_link_options(test_server_rehearsal PRIVATE "LINKER:--wrap=daemon_read")
target_link_options(test_server_health_checks PRIVATE
  "LINKER:--wrap=survey_take,--wrap=survey_take_pools,--wrap=background_task_request"
  "LINKER:--wrap=checks_run,--wrap=daemon_leads,--wrap=daemon_name,--wrap=rpc_arena")
target_link_options(test_server_reconcile PRIVATE
  "LINKER:--wrap=daemon_leading_term,--wrap=daemon_leader_id,--wrap=scheduler_read,--wrap=scheduler_fail")
target_link_options(test_server_scheduler PRIVATE
  "LINKER:--wrap=background_start,--wrap=daemon_read,--wrap=self_request_send"
  "LINKER:--wrap=schedule_refusal_store,--wrap=time_mono_ms,--wrap=failure_store,--wrap=failure_is_stored")
