. ./commands/certificates/stage.sh
set -u
describe_stage
