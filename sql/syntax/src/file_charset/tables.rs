//! The codes at which MySQL 8.4 differs from the WHATWG encodings. `tests/clients/lib/sql_load_modes.py` checks them.

use encoding_rs::Encoding;

use super::{Layout, Legacy, Patch, Patch::*};

const UNDEFINED_THAI: &str = "\u{fffd}\u{fffd}\u{fffd}\u{fffd}";

const fn set(
    name: &'static str,
    encoding: &'static Encoding,
    layout: Layout,
    patches: &'static [Patch],
) -> Legacy {
    Legacy { name, encoding, layout, patches }
}

pub(super) static ALL: [Legacy; 26] = [
    set("ascii", &encoding_rs::WINDOWS_1252_INIT, Layout::Single, &[Unassigned(0x80, 0xff)]),
    set(
        "cp850",
        &encoding_rs::WINDOWS_1252_INIT,
        Layout::Single,
        &[Listed(
            0x80,
            "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜø£Ø×ƒáíóúñÑªº¿®¬½¼¡«»░▒▓│┤ÁÂÀ©╣║╗╝¢¥┐\
                 └┴┬├─┼ãÃ╚╔╩╦╠═╬¤ðÐÊËÈıÍÎÏ┘┌█▄¦Ì▀ÓßÔÒõÕµþÞÚÛÙýÝ¯´\u{ad}±‗¾¶§÷¸°¨·¹³²■\u{a0}",
        )],
    ),
    set(
        "cp852",
        &encoding_rs::WINDOWS_1252_INIT,
        Layout::Single,
        &[Listed(
            0x80,
            "ÇüéâäůćçłëŐőîŹÄĆÉĹĺôöĽľŚśÖÜŤťŁ×čáíóúĄąŽžĘę¬źČş«»░▒▓│┤ÁÂĚŞ╣║╗╝Żż┐\
                 └┴┬├─┼Ăă╚╔╩╦╠═╬¤đĐĎËďŇÍÎě┘┌█▄ŢŮ▀ÓßÔŃńňŠšŔÚŕŰýÝţ´\u{ad}˝˛ˇ˘§÷¸°¨˙űŘř■\u{a0}",
        )],
    ),
    set("cp866", &encoding_rs::IBM866_INIT, Layout::Single, &[Listed(0xfc, "ⁿ²")]),
    set(
        "cp1250",
        &encoding_rs::WINDOWS_1250_INIT,
        Layout::Single,
        &[
            Unassigned(0x81, 0x81),
            Unassigned(0x83, 0x83),
            Unassigned(0x88, 0x88),
            Unassigned(0x90, 0x90),
            Unassigned(0x98, 0x98),
        ],
    ),
    set("cp1251", &encoding_rs::WINDOWS_1251_INIT, Layout::Single, &[Unassigned(0x98, 0x98)]),
    set(
        "cp1256",
        &encoding_rs::WINDOWS_1256_INIT,
        Layout::Single,
        &[
            Unassigned(0x8a, 0x8a),
            Unassigned(0x8f, 0x8f),
            Unassigned(0x98, 0x98),
            Unassigned(0x9a, 0x9a),
            Unassigned(0x9f, 0x9f),
            Unassigned(0xaa, 0xaa),
            Unassigned(0xc0, 0xc0),
            Unassigned(0xff, 0xff),
        ],
    ),
    set(
        "cp1257",
        &encoding_rs::WINDOWS_1257_INIT,
        Layout::Single,
        &[
            Unassigned(0x81, 0x81),
            Unassigned(0x83, 0x83),
            Unassigned(0x88, 0x88),
            Unassigned(0x8a, 0x8a),
            Unassigned(0x8c, 0x8c),
            Unassigned(0x90, 0x90),
            Unassigned(0x98, 0x98),
            Unassigned(0x9a, 0x9a),
            Unassigned(0x9c, 0x9c),
            Unassigned(0x9f, 0x9f),
        ],
    ),
    set(
        "greek",
        &encoding_rs::ISO_8859_7_INIT,
        Layout::Single,
        &[
            Run(0xa1, 0xa1, '\u{2bd}'),
            Run(0xa2, 0xa2, '\u{2bc}'),
            Unassigned(0xa4, 0xa5),
            Unassigned(0xaa, 0xaa),
        ],
    ),
    set("hebrew", &encoding_rs::ISO_8859_8_INIT, Layout::Single, &[Run(0xaf, 0xaf, '\u{203e}')]),
    set("koi8r", &encoding_rs::KOI8_R_INIT, Layout::Single, &[]),
    set(
        "koi8u",
        &encoding_rs::KOI8_U_INIT,
        Layout::Single,
        &[Run(0x95, 0x95, '\u{2022}'), Run(0xae, 0xae, '\u{255d}'), Run(0xbe, 0xbe, '\u{256c}')],
    ),
    set("latin2", &encoding_rs::ISO_8859_2_INIT, Layout::Single, &[]),
    set("latin5", &encoding_rs::WINDOWS_1254_INIT, Layout::Single, &[Run(0x80, 0x9f, '\u{80}')]),
    set("latin7", &encoding_rs::ISO_8859_13_INIT, Layout::Single, &[]),
    set("macroman", &encoding_rs::MACINTOSH_INIT, Layout::Single, &[]),
    set(
        "tis620",
        &encoding_rs::WINDOWS_874_INIT,
        Layout::Single,
        &[
            Run(0x80, 0x9f, '\u{80}'),
            Run(0xa0, 0xa0, '\u{fffd}'),
            Listed(0xdb, UNDEFINED_THAI),
            Listed(0xfc, UNDEFINED_THAI),
        ],
    ),
    set("cp932", &encoding_rs::SHIFT_JIS_INIT, Layout::ShiftJis, &[]),
    set(
        "sjis",
        &encoding_rs::SHIFT_JIS_INIT,
        Layout::ShiftJis,
        &[
            Run(0x815f, 0x815f, '\u{5c}'),
            Run(0x8160, 0x8160, '\u{301c}'),
            Run(0x8161, 0x8161, '\u{2016}'),
            Run(0x817c, 0x817c, '\u{2212}'),
            Run(0x8191, 0x8192, '\u{a2}'),
            Run(0x81ca, 0x81ca, '\u{ac}'),
            Unassigned(0x8740, 0x879c),
            Unassigned(0xed40, 0xfcfc),
        ],
    ),
    set(
        "ujis",
        &encoding_rs::EUC_JP_INIT,
        Layout::EucJp,
        &[
            Run(0xa1c0, 0xa1c0, '\u{5c}'),
            Run(0xa1c1, 0xa1c1, '\u{301c}'),
            Run(0xa1c2, 0xa1c2, '\u{2016}'),
            Run(0xa1dd, 0xa1dd, '\u{2212}'),
            Run(0xa1f1, 0xa1f2, '\u{a2}'),
            Run(0xa2cc, 0xa2cc, '\u{ac}'),
            Run(0x8fa2b7, 0x8fa2b7, '\u{7e}'),
            Unassigned(0xada1, 0xadfc),
            UserDefined(0xf5a1, '\u{e000}'),
            UserDefined(0x8ff5a1, '\u{e3ac}'),
        ],
    ),
    set(
        "eucjpms",
        &encoding_rs::EUC_JP_INIT,
        Layout::EucJp,
        &[
            Run(0x8fa2c3, 0x8fa2c3, '\u{ffe4}'),
            Run(0x8ff3f3, 0x8ff3fc, '\u{2170}'),
            Run(0x8ff3fd, 0x8ff3fe, '\u{2160}'),
            Run(0x8ff4a1, 0x8ff4a8, '\u{2162}'),
            Listed(
                0x8ff4a9,
                "\u{ff07}\u{ff02}\u{3231}\u{2116}\u{2121}\u{70bb}\u{4efc}\u{50f4}\u{51ec}\u{5307}\u{5324}\u{fa0e}\
                 \u{548a}\u{5759}\u{fa0f}\u{fa10}\u{589e}\u{5bec}\u{5cf5}\u{5d53}\u{fa11}\u{5fb7}\u{6085}\u{6120}\
                 \u{654e}\u{663b}\u{6665}\u{fa12}\u{f929}\u{6801}\u{fa13}\u{fa14}\u{6a6b}\u{6ae2}\u{6df8}\u{6df2}\
                 \u{7028}\u{fa15}\u{fa16}\u{7501}\u{7682}\u{769e}\u{fa17}\u{7930}\u{fa18}\u{fa19}\u{fa1a}\u{fa1b}\
                 \u{7ae7}\u{fa1c}\u{fa1d}\u{7da0}\u{7dd6}\u{fa1e}\u{8362}\u{fa1f}\u{85b0}\u{fa20}\u{fa21}\u{8807}\
                 \u{fa22}\u{8b7f}\u{8cf4}\u{8d76}\u{fa23}\u{fa24}\u{fa25}\u{90de}\u{fa26}\u{9115}\u{fa27}\u{fa28}\
                 \u{9592}\u{f9dc}\u{fa29}\u{973b}\u{974d}\u{9751}\u{fa2a}\u{fa2b}\u{fa2c}\u{999e}\u{9ad9}\u{9b72}\
                 \u{fa2d}\u{9ed1}",
            ),
            UserDefined(0xf5a1, '\u{e000}'),
            UserDefined(0x8ff5a1, '\u{e3ac}'),
        ],
    ),
    set("euckr", &encoding_rs::EUC_KR_INIT, Layout::EucKr, &[]),
    set(
        "gb2312",
        &encoding_rs::GBK_INIT,
        Layout::Gb2312,
        &[
            Run(0xa1a4, 0xa1a4, '\u{30fb}'),
            Run(0xa1aa, 0xa1aa, '\u{2015}'),
            Unassigned(0xa2a1, 0xa2aa),
            Unassigned(0xa2e3, 0xa2e3),
            Unassigned(0xa6d9, 0xa6fe),
            Unassigned(0xa8bb, 0xa8c0),
        ],
    ),
    set(
        "gbk",
        &encoding_rs::GBK_INIT,
        Layout::Gbk,
        &[
            Unassigned(0xa2e3, 0xa2e3),
            Unassigned(0xa3a0, 0xa3a0),
            Unassigned(0xa6d9, 0xa6df),
            Unassigned(0xa6ec, 0xa6ed),
            Unassigned(0xa6f3, 0xa6f3),
            Unassigned(0xa8bc, 0xa8bc),
            Unassigned(0xa8bf, 0xa8bf),
            Unassigned(0xa989, 0xa995),
            Unassigned(0xfe50, 0xfea0),
        ],
    ),
    set(
        "gb18030",
        &encoding_rs::GB18030_INIT,
        Layout::Gb18030,
        &[
            Run(0xa3a0, 0xa3a0, '\u{e5e5}'),
            Run(0xa6d9, 0xa6df, '\u{e78d}'),
            Run(0xa6ec, 0xa6ed, '\u{e794}'),
            Run(0xa6f3, 0xa6f3, '\u{e796}'),
            Run(0xfe59, 0xfe59, '\u{e81e}'),
            Run(0xfe61, 0xfe61, '\u{e826}'),
            Run(0xfe66, 0xfe67, '\u{e82b}'),
            Run(0xfe6d, 0xfe6d, '\u{e832}'),
            Run(0xfe7e, 0xfe7e, '\u{e843}'),
            Run(0xfe90, 0xfe90, '\u{e854}'),
            Run(0xfea0, 0xfea0, '\u{e864}'),
        ],
    ),
    set(
        "big5",
        &encoding_rs::BIG5_INIT,
        Layout::Big5,
        &[
            Run(0xa145, 0xa145, '\u{2022}'),
            Run(0xa14e, 0xa14e, '\u{ff64}'),
            Run(0xa15a, 0xa15a, '\u{fffd}'),
            Run(0xa1c2, 0xa1c2, '\u{203e}'),
            Run(0xa1c3, 0xa1c3, '\u{fffd}'),
            Run(0xa1c5, 0xa1c5, '\u{fffd}'),
            Run(0xa1e3, 0xa1e3, '\u{223c}'),
            Run(0xa1f2, 0xa1f2, '\u{2641}'),
            Run(0xa1f3, 0xa1f3, '\u{2609}'),
            Run(0xa1fe, 0xa1fe, '\u{fffd}'),
            Run(0xa240, 0xa240, '\u{fffd}'),
            Run(0xa241, 0xa241, '\u{ff0f}'),
            Run(0xa242, 0xa242, '\u{ff3c}'),
            Run(0xa244, 0xa244, '\u{a5}'),
            Run(0xa246, 0xa247, '\u{a2}'),
            Run(0xa2cc, 0xa2cc, '\u{fffd}'),
            Run(0xa2ce, 0xa2ce, '\u{fffd}'),
            Run(0xc6a1, 0xc6a1, '\u{30fe}'),
            Run(0xc6a2, 0xc6a3, '\u{309d}'),
            Run(0xc6a4, 0xc6a4, '\u{3005}'),
            Run(0xc6a5, 0xc6f7, '\u{3041}'),
            Run(0xc6f8, 0xc6fe, '\u{30a1}'),
            Run(0xc740, 0xc77e, '\u{30a8}'),
            Run(0xc7a1, 0xc7b0, '\u{30e7}'),
            Run(0xc7b1, 0xc7b2, '\u{414}'),
            Run(0xc7b3, 0xc7b3, '\u{401}'),
            Run(0xc7b4, 0xc7ba, '\u{416}'),
            Run(0xc7bb, 0xc7cd, '\u{423}'),
            Run(0xc7ce, 0xc7ce, '\u{451}'),
            Run(0xc7cf, 0xc7e8, '\u{436}'),
            Run(0xc7e9, 0xc7f2, '\u{2460}'),
            Run(0xc7f3, 0xc7fc, '\u{2474}'),
            Unassigned(0xa3c0, 0xa3e1),
            Unassigned(0xc7fd, 0xc8fe),
            Unassigned(0xf9dd, 0xf9fe),
        ],
    ),
];
