. ./commands/certificates/published.sh
section unpublished unpublished
