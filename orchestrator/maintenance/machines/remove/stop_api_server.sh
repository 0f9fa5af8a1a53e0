. ./maintenance/components/stop_api_server.sh
stop_api_server
