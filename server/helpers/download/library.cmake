# covey_downloader: for covey-download and the command line.
foreach(file http notify retry signature pinned_name lxd simplestreams direct multipart manifest registry store s3 directory cipher)
  list(APPEND downloader_sources "${CMAKE_CURRENT_LIST_DIR}/${file}.c")
endforeach()
add_library(covey_downloader STATIC ${downloader_sources} ${PROJECT_SOURCE_DIR}/server/model/instances/oci_rules.c)
target_link_libraries(covey_downloader PUBLIC covey_flags covey_core PkgConfig::CURL PkgConfig::JANSSON PkgConfig::OPENSSL PkgConfig::SSL)
