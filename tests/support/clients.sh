# shellcheck shell=bash
# Sourced by what runs the tests of clients, from the top folder: installs them.

UV=target/venv-uv/bin/uv

# It installs Python packages in a fifth of the time of pip.
install_uv() (
    mkdir -p target && exec 9>target/uv.lock && flock 9
    [ -x "$UV" ] && return 0
    python3 -m venv target/venv-uv && target/venv-uv/bin/pip install -q --disable-pip-version-check uv==0.13.15
)

# install_clients FOLDER REQUIREMENTS
install_clients() (
    venv=$1 wanted=$2
    # Parts that run side by side share a folder.
    mkdir -p "$venv" && exec 9>"$venv/lock" && flock 9
    [ -e "$venv/installed" ] && cmp -s "$wanted" "$venv/installed" && return 0
    printf '\n== installing the clients into %s\n' "$venv"
    install_uv && "${PYTHON:-python3}" -m venv --without-pip "$venv" &&
        "$UV" pip install -q --system-certs --python "$venv/bin/python" -r "$wanted" &&
        cp "$wanted" "$venv/installed"
)

# s3fs pins a botocore of its own.
install_all_clients() {
    install_clients target/venv tests/clients/requirements.txt &&
        install_clients target/venv-s3fs tests/clients/requirements-s3fs.txt
}
