#!/usr/bin/env bash
# Makes a Python for Windows with the locked packages, to be run by Wine: windows-python.sh FOLDER.
# FOLDER/python then runs it, as on Windows from a virtual environment. Runs as root on Debian, and
# needs micromamba and uv. Wine is not Windows: it has no ticks of 15.6 ms, no consoles, no links.
set -euo pipefail
cd "$(dirname "$0")/.."
folder=$(mkdir -p "$1" && cd "$1" && pwd)
project=$PWD lock=requirements/dev.txt
wanted=$(cat "$0" "$lock" | sha256sum)
[ "$(cat "$folder/made-of" 2>/dev/null)" = "$wanted" ] && exit 0
rm -rf "$folder"
mkdir -p "$folder"

command -v wine x86_64-w64-mingw32-gcc >/dev/null || {
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
        wine wine64 gcc-mingw-w64-x86-64-win32 >/dev/null
}

# Python, from conda-forge; on Linux its folders "lib" and "Lib" are two.
micromamba create -y -q --platform win-64 -p "$folder/base" -c conda-forge --override-channels python=3.14
rm -rf "$folder/base/lib"
uv pip install -q --python-platform x86_64-pc-windows-msvc --python-version 3.14 --only-binary :all: \
    --require-hashes --target "$folder/base/Lib/site-packages" -r "$lock"

# What Debian's Wine 8 lacks: three functions, keepalive options, and the random numbers of programs written in Rust.
rm -f "$folder/base/DLLs/_wmi.pyd"
sed -i 's/if hasattr(_winapi, "CopyFile2"):/if False:/' "$folder/base/Lib/shutil.py"
sed -i '/^from _socket import \*/i del _socket.TCP_KEEPIDLE, _socket.TCP_KEEPINTVL, _socket.TCP_KEEPCNT' \
    "$folder/base/Lib/socket.py"
# Not as sitecustomize, which some tests replace, nor as a .pth file, which virtual environments ignore.
echo 'import wine_gaps' >>"$folder/base/Lib/subprocess.py"
cat >"$folder/base/Lib/wine_gaps.py" <<'PYTHON'
import ctypes
import os


def getppid():
    basic = (ctypes.c_void_p * 6)()
    ctypes.windll.ntdll.NtQueryInformationProcess(
        ctypes.c_void_p(-1), 0, ctypes.byref(basic), ctypes.sizeof(basic), None
    )
    return basic[5] or 0


def symlink(source, target, target_is_directory=False, *, dir_fd=None):
    # Wine says that it made a link, and made none. Windows refuses links to usual users.
    raise OSError(None, "A required privilege is not held", str(source), 1314, str(target))


os.getppid, os.symlink = getppid, symlink
PYTHON
cat >"$folder/random.c" <<'C'
#include <windows.h>
BOOLEAN NTAPI SystemFunction036(PVOID, ULONG);
__declspec(dllexport) BOOL ProcessPrng(PBYTE p, SIZE_T n) { return SystemFunction036(p, (ULONG)n); }
BOOL WINAPI DllMain(HINSTANCE h, DWORD r, LPVOID x) { return TRUE; }
C

# Wine would ask its mount manager about each file that Python opens, which makes imports three
# times slower. Without it, volumes merely have no serial number. With Wine's own C++ library in place
# of Microsoft's, RocksDB hangs.
cat >"$folder/wine" <<BASH
#!/usr/bin/env bash
export WINEPREFIX="$folder/prefix" WINEARCH=win64 WINEDEBUG=-all LC_ALL=C.UTF-8
export WINEDLLOVERRIDES="mscoree,mshtml,winedbg.exe,mountmgr.sys=d;ucrtbase,msvcp140,vcruntime140,vcruntime140_1=n,b"
unset DISPLAY PYTHONDONTWRITEBYTECODE
exec wine "\$@"
BASH
cat >"$folder/python" <<BASH
#!/usr/bin/env bash
export PYTHONPATH="Z:${project//\//\\}"
exec "$folder/wine" "$folder/venv/Scripts/python.exe" "\$@"
BASH
chmod +x "$folder/wine" "$folder/python"

"$folder/wine" wineboot -i >/dev/null 2>&1
"$folder/wine" winecfg -v win10 >/dev/null 2>&1
x86_64-w64-mingw32-gcc -shared -O1 -o "$folder/prefix/drive_c/windows/system32/bcryptprimitives.dll" \
    "$folder/random.c" -ladvapi32
"$folder/wine" "$folder/base/python.exe" -m venv --without-pip --system-site-packages \
    "Z:${folder//\//\\}\\venv" </dev/null 2>&1 | cat
echo "$wanted" >"$folder/made-of"
