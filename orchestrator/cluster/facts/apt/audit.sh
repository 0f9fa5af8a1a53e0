# `audit` prints what dpkg has left unfinished. Old packages without checksums and those of another
# architecture are harmless. Source: dpkg, `enquiry.c`: a paragraph for each problem.
audit() { LC_ALL=C dpkg --audit | awk -v RS= -v ORS='\n\n' '!/missing the md5sums|(an|illegal|foreign) architecture/'; }
