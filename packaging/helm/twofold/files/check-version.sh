#!/bin/sh
# An older cluster refuses a combined node, which would leave its group one replica short.
version=$(twofold upgrade status | sed -n 's/^cluster version \([0-9]*\).*/\1/p')
if [ "${version:-24}" -lt 24 ]; then
    echo "combined nodes need cluster version 24, not $version; first upgrade the image, and run: twofold upgrade finalize"
    exit 1
fi
